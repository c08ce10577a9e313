/** Validates the names, modules and policies passed to public functions. */
import { isPromise } from "node:util/types";
import { kindOf } from "../../base/codec/kind.ts";
import { checkStorable, HAS_METHODS } from "../../base/codec/storable.ts";
import { RaftKVError } from "../../base/errors.ts";
import { GROUP_NAME_LENGTH_MAX, ZONE_NAME_LENGTH_MAX } from "../../base/limits.ts";
import { policyProblem, SplitMergePolicy, type SplitMergePolicyFields } from "../../base/policy.ts";
import { nearestName } from "../../base/suggestions.ts";
import { describeInput, isRecord, validateInput } from "../../base/validation.ts";
import { isError } from "../../shard/module/describe.ts";

/** Characters of a keyspace's name. */
export const KEYSPACE_NAME_LENGTH_MAX = 128;

const KEYSPACE_NAME = /^[A-Za-z0-9_.-]+$/;
const CONTROL_CHARACTER = /\p{Cc}|\p{Surrogate}/u;
/** Name prefixes of the system groups. */
const RESERVED = ["RaftKV.", "RaftFleet."] as const;

/** Validates a keyspace name. @throws `INVALID_KEYSPACE_NAME` */
export function checkKeyspaceName(name: unknown): asserts name is string {
  const problem =
    typeof name !== "string" || !KEYSPACE_NAME.test(name)
      ? "has to be a string of letters, digits, _, . and -"
      : (tooLong(name, KEYSPACE_NAME_LENGTH_MAX) ?? reserved(name));
  if (problem === null) return;
  throw new RaftKVError(
    "INVALID_KEYSPACE_NAME",
    `The keyspace name ${describeInput(name)} ${problem}.`,
    {
      ...(typeof name === "string" ? { keyspace: name.slice(0, KEYSPACE_NAME_LENGTH_MAX) } : {}),
      outcome: "not applied",
    },
  );
}

/** Validates the name of an application's consensus group. @throws `INVALID_ARGUMENT` */
export function checkGroupName(name: unknown): asserts name is string {
  const problem = problemOfText(name, GROUP_NAME_LENGTH_MAX) ?? reserved(name as string);
  if (problem === null) return;
  throw new RaftKVError("INVALID_ARGUMENT", `The group name ${describeInput(name)} ${problem}.`, {
    outcome: "not applied",
  });
}

/** Validates a zone name. @throws `INVALID_ZONE` */
export function checkZone(zone: unknown): asserts zone is string {
  const problem = problemOfText(zone, ZONE_NAME_LENGTH_MAX);
  if (problem === null) return;
  throw new RaftKVError(
    "INVALID_ZONE",
    `The zone ${describeInput(zone)} ${problem}. A zone names the data centre that a node is in.`,
  );
}

/** Validates the shape of a `ValuePerKey` and its hook. @throws `INVALID_MODULE` */
export function checkModule(module: unknown, hook: unknown): void {
  validateInput("INVALID_MODULE", "The module or hook", () => {
    checkFunctions("ValuePerKey module", module, ["command", "query"]);
    checkFlag("copies", "a ValuePerKey module", module);
    if (hook === null || hook === undefined) return;
    checkHook("LeaderHook", hook, KEYSPACE_HOOKS);
    checkFlag("untilDone", "a LeaderHook", hook);
  });
}

/**
 * Validates a module's `version`. Only `localReads: true` needs it, and a module without that option
 * may have a member of this name for its own purposes. @throws `INVALID_MODULE`
 */
export function checkModuleVersion(module: object): void {
  if (hasValidVersion(module)) return;
  const version: unknown = Reflect.get(module, "version");
  const message = `version of a ValuePerKey module is ${describeInput(version)}, but has to be a string or a number.`;
  throw new RaftKVError("INVALID_MODULE", message);
}

/** Whether a module's `version` is absent, a string or a number. */
export function hasValidVersion(module: object): boolean {
  const version: unknown = Reflect.get(module, "version");
  return version === undefined || typeof version === "string" || Number.isFinite(version);
}

function checkFlag(name: "untilDone" | "copies", subject: string, owner: unknown): void {
  const value: unknown = Reflect.get(owner as object, name);
  if (value === undefined || typeof value === "boolean") return;
  const message = `${name} of ${subject} is ${describeInput(value)}, but has to be true or false.`;
  throw new RaftKVError("INVALID_MODULE", message);
}

/** Validates the shape of a `DataModule` and its hook. @throws `INVALID_MODULE` */
export function checkDataModule(module: unknown, hook?: unknown): void {
  validateInput("INVALID_MODULE", "The module or hook", () => {
    checkFunctions("DataModule", module, ["init", "command", "query"]);
    if (hook === null || hook === undefined) return;
    checkHook("hook of a group", hook, HOOKS);
    checkFlag("untilDone", "the hook of a group", hook);
  });
}

/** Checks that `init` synchronously returns a storable state. @throws `INVALID_MODULE` */
export function checkInitialState(module: { init(): unknown }): void {
  let problem: string | null;
  let cause: unknown;
  try {
    const state = module.init();
    const found = isPromise(state) ? "it returned a promise" : checkStorable(state);
    problem = found === HAS_METHODS ? null : found;
    if (isPromise(state)) state.catch(() => undefined);
  } catch (thrown) {
    problem = `it threw ${isError(thrown) ? thrown.message : kindOf(thrown)}`;
    cause = thrown;
  }
  if (problem === null) return;
  const message = `The init of the DataModule cannot be used: ${problem}.`;
  throw new RaftKVError("INVALID_MODULE", message, cause === undefined ? {} : { cause });
}

/** Requires a positive integer as the replica count. */
export function checkReplicas(
  replicas: unknown,
  code: "INVALID_OPTION" | "INVALID_ARGUMENT",
): void {
  if (Number.isSafeInteger(replicas) && (replicas as number) >= 1) return;
  const message = `replicas is ${describeInput(replicas)}, but has to be a positive whole number.`;
  throw new RaftKVError(code, message);
}

/** Validates a policy and returns its fields with defaults. @throws `INVALID_POLICY` */
export function checkPolicy(policy: unknown): SplitMergePolicyFields {
  const given = validateInput("INVALID_POLICY", "The policy", () =>
    SplitMergePolicy.from(policy as SplitMergePolicy),
  );
  const problem = policyProblem(given);
  if (problem === null) return given.fields();
  throw new RaftKVError("INVALID_POLICY", `The policy cannot be used: ${problem}.`);
}

function problemOfText(value: unknown, lengthMax: number): string | null {
  if (typeof value !== "string" || value === "") return "has to be a non-empty string";
  if (CONTROL_CHARACTER.test(value)) return "must not contain control characters";
  return tooLong(value, lengthMax);
}

function tooLong(value: string, lengthMax: number): string | null {
  return value.length > lengthMax ? `must have at most ${lengthMax} characters` : null;
}

function reserved(name: string): string | null {
  const prefix = RESERVED.find((start) => name.startsWith(start));
  return prefix === undefined ? null : `begins with "${prefix}", which is reserved for raft-kv`;
}

function checkFunctions(subject: string, module: unknown, names: readonly string[]): void {
  if (!isRecord(module) && typeof module !== "function") {
    throw invalidModule(subject, names, `it is ${kindOf(module)}`);
  }
  for (const name of names) {
    const member: unknown = Reflect.get(module as object, name);
    if (typeof member !== "function") throw invalidModule(subject, names, lacks(name, member));
  }
}

const HOOKS = [
  "onCommandCommitted",
  "onQueryAnswered",
  "onElected",
  "onFollowerAdded",
  "onFollowerRemoved",
  "onRestoredFromFiles",
] as const;

/** The callbacks of a `LeaderHook`. */
export const KEYSPACE_HOOKS: readonly string[] = [...HOOKS, "onValueExpired", "onAlarm"];

function checkHook(subject: string, hook: unknown, names: readonly string[]): void {
  if (!isRecord(hook) && typeof hook !== "function") {
    throw invalidModule(subject, names, `it is ${kindOf(hook)}`);
  }
  const members = names.map((name): unknown => Reflect.get(hook as object, name));
  const wrong = members.findIndex((member) => member !== undefined && typeof member !== "function");
  if (wrong >= 0)
    throw invalidModule(subject, names, lacks(names[wrong] as string, members[wrong]));
  if (members.every((member) => member === undefined) && !("onChanges" in (hook as object))) {
    throw invalidModule(subject, names, "it has none of them");
  }
  warnOfTypos(subject, hook, [...names, "untilDone"]);
}

/** Hooks may have extra members, so a likely typo causes a warning instead of an error. */
function warnOfTypos(subject: string, hook: object, known: readonly string[]): void {
  const missing = known.filter((name) => Reflect.get(hook, name) === undefined);
  for (const name of Object.keys(hook)) {
    if (known.includes(name)) continue;
    const near = nearestName(name, missing);
    if (near === null) continue;
    const message = `The ${subject} has ${name}, which raft-kv ignores. Did you mean ${near}?`;
    process.emitWarning(message, "RaftKV");
  }
}

function lacks(name: string, member: unknown): string {
  return member === undefined ? `${name} is missing` : `${name} is ${kindOf(member)}`;
}

function invalidModule(subject: string, names: readonly string[], problem: string): RaftKVError {
  return new RaftKVError(
    "INVALID_MODULE",
    `The ${subject} has to be an object with the functions ${names.join(", ")}: ${problem}.`,
  );
}
