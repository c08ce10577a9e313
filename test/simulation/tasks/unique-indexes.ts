/** Keys that compete for a few emails by every kind of write, while their shards split and merge. */
import { isDeepStrictEqual } from "node:util";
import { defineModel, RaftKVError } from "../../../ts/index.ts";
import { NativeShard } from "../../../ts/shard/leader/native-shard.ts";
import { type Person, UniqueTermsChecker } from "../invariants/unique-terms.ts";
import { policyIn } from "../policies.ts";
import type { Owner } from "../virtual-time.ts";
import type { World } from "../world.ts";
import { readBackups } from "./backups.ts";
import { hasCode, type Task, type TaskProcess, type TaskRunner } from "./runner.ts";
import type { Program } from "./workers.ts";

const KEYSPACE = "people";
const POLICY = { minShards: 2, maxShards: 5, maxKeysPerShard: 1_000 };
const KEYS = Array.from({ length: 12 }, (_, at) => `person-${at}`);
const EMAILS = Array.from({ length: 6 }, (_, at) => `${at}@example.com`);
/** The time over which a race's calls and faults are spread. */
const RACE_MS = 60;
const TEAMS = 3;
const WRITES_KEPT = 12;
const INDEXES = { email: { fields: ["email"], unique: true }, team: ["team"] } as const;

interface Write {
  readonly email: string | undefined;
  readonly id: readonly [series: string, at: number];
  readonly ttl?: number | undefined;
}

const People = defineModel({
  initial: (_key: string): Person => ({ team: 0, writes: [] }),
  commands: {
    set(person, { email, id, ttl }: Write, context) {
      person.email = email;
      person.team = (person.team + 1) % TEAMS;
      person.writes = [...person.writes.slice(-WRITES_KEPT), id];
      context.endsAt = ttl === undefined ? undefined : context.now + ttl;
    },
    /** Gives another email each time that it runs. */
    draw(person, share: number, { random }) {
      if (random() < share) person.email = EMAILS[Math.floor(random() * EMAILS.length)];
    },
    setLater(_person, email: string, context) {
      context.alarms = { [email]: context.now + 20 };
    },
    remove(_person, _: undefined, context) {
      context.delete();
    },
  },
  queries: { get: (person) => person },
  alarm(person, email) {
    person.email = email;
  },
});

const open = ({ kv }: TaskProcess, world: World) =>
  kv.openKeyspace(KEYSPACE, People, { policy: policyIn(world, POLICY) });
type PeopleKeyspace = Awaited<ReturnType<typeof open>>;
type Work = (people: PeopleKeyspace, site: TaskProcess) => Promise<unknown>;

/** The workload of unique indexes. The index is added while the keys are being written. */
export class UniqueIndexTasks {
  private readonly world: World;
  private readonly tasks: TaskRunner;
  private readonly checker: UniqueTermsChecker;
  private readonly opened = new WeakMap<Owner, PeopleKeyspace>();
  private series = 0;

  constructor(world: World, tasks: TaskRunner) {
    this.world = world;
    this.tasks = tasks;
    this.checker = new UniqueTermsChecker(world, KEYSPACE, KEYS);
  }

  async bind({ kv }: Program): Promise<void> {
    await kv.bindKeyspace(KEYSPACE, People);
  }

  all(): Task[] {
    const claim = this.task("claim", 40, (people) => this.claim(people, this.key(), this.email()));
    const free = this.task("free", 30, (people) => this.free(people));
    const race = this.task("race", 50, (people) => this.race(people, this.freshEmail()));
    return [
      ...[claim, claim, free, free],
      this.task("add the index", 20, (people, site) => this.addIndexes(people, site)),
      ...[race, race],
      this.task("race under a fault", 50, (people, site) => this.raceUnderFault(people, site)),
      this.task("series", 100, (people) => this.pipeline(people)),
      this.task("claim together", 60, (_, site) => this.claimTogether(site)),
      this.task("swap", 60, (_, site) => this.swap(site)),
      this.task("draw", 100, (people) => people.command(this.key(), { draw: 1 })),
      this.task("alarm", 200, (people) => people.command(this.key(), { setLater: this.email() })),
      this.task("draw on all keys", 400, (people) => people.commandOnAllKeys({ draw: 0.3 })),
      this.task("people backup", 300, (_, site) => this.backUp(site)),
      this.task("people resharding", 800, (_, site) => this.reshard(site)),
    ];
  }

  /** Compares both indexes with a scan, once nothing changes by itself any more. */
  async finish(): Promise<void> {
    const compare: Work = async (people, site) => {
      while (!this.checker.isUnique) await this.addIndexes(people, site);
      const scan = () => Promise.all(KEYS.map((key) => people.query(key, "get")));
      const values = await scan();
      const listed = [];
      for (const name of Object.keys(INDEXES))
        listed.push((await people.index(name).list()).entries.map(({ key }) => key));
      const found = await Promise.all(EMAILS.map((email) => people.index("email").get(email)));
      if (!isDeepStrictEqual(values, await scan()))
        throw new RaftKVError("CONFLICT", "a key has expired or had an alarm");
      const expected = [
        ...(["email", "team"] as const).map((field) => sortedBy(field, values)),
        EMAILS.map((email) => KEYS[values.findIndex((it) => it?.email === email)]),
      ];
      const actual = [...listed, found.map((entry) => entry?.key)];
      if (!isDeepStrictEqual(actual, expected))
        throw new Error(
          `the indexes have ${JSON.stringify(actual)}, not ${JSON.stringify(expected)}`,
        );
    };
    await this.tasks.succeed({ ...this.task("final comparison", 0, compare), codes: [] });
  }

  private task(name: string, pause: number, run: Work): Task {
    const work = async (site: TaskProcess) => {
      const people = this.opened.get(site.owner) ?? (await open(site, this.world));
      this.opened.set(site.owner, people);
      await run(people, site);
    };
    return { name, pause, work, codes: ["UNIQUE_VIOLATION", "COMMAND_FAILED"] };
  }

  private key(): string {
    return this.tasks.chance.pick(KEYS)!;
  }

  private email(): string {
    return this.tasks.chance.pick(EMAILS)!;
  }

  private write(email: string | undefined, series = `w${this.series++}`, at = 0): Write {
    const { chance } = this.tasks;
    return {
      email,
      id: [series, at],
      ttl: chance.chance(0.2) ? 1 + Math.floor(chance.between(0, 100)) : undefined,
    };
  }

  /** Clears the emails after each report of duplicates, until the index is ready. */
  private async addIndexes(people: PeopleKeyspace, site: TaskProcess): Promise<void> {
    if (this.checker.isUnique) return this.tasks.sleep(site, 2_000);
    try {
      for (const [name, index] of Object.entries(INDEXES))
        await site.kv.createIndex(KEYSPACE, name, index);
      this.checker.isUnique = true;
    } catch (error) {
      if (!hasCode(error, "UNIQUE_VIOLATION")) throw error;
      await Promise.all(KEYS.map((key) => people.command(key, { set: this.write(undefined) })));
    }
  }

  private async judge(writes: ReadonlyMap<string, Write>, call: Promise<unknown>): Promise<void> {
    const since = this.checker.callStart();
    try {
      await call;
    } catch (error) {
      if (error instanceof RaftKVError && error.outcome === "not applied")
        for (const { id } of writes.values()) this.checker.notApplied(...id);
      const wanted = new Map([...writes].map(([key, { email }]) => [key, `${email}`]));
      if (hasCode(error, "UNIQUE_VIOLATION")) this.checker.checkViolation(wanted, since);
      throw error;
    }
  }

  private claim(people: PeopleKeyspace, key: string, email: string | Write): Promise<void> {
    const write = typeof email === "string" ? this.write(email) : email;
    return this.judge(new Map([[key, write]]), people.command(key, { set: write }));
  }

  private free(people: PeopleKeyspace): Promise<unknown> {
    if (this.tasks.chance.chance(0.5)) return people.command(this.key(), "remove");
    return people.command(this.key(), { set: this.write(undefined) });
  }

  private freshEmail(): string {
    return `fresh-${this.series++}@example.com`;
  }

  /** A transaction and some commands race, while a leader loses its reservations. */
  private async raceUnderFault(people: PeopleKeyspace, site: TaskProcess): Promise<void> {
    if (!this.checker.isUnique) return;
    const email = this.freshEmail();
    const operation = site.kv
      .atomic()
      .command(KEYSPACE, this.key(), { set: this.write(undefined) });
    operation.command(KEYSPACE, this.key(), { set: this.write(email) });
    const later = async (action: () => unknown) => {
      await this.tasks.sleep(site, RACE_MS);
      await action();
    };
    const compete = () => this.race(people, email);
    const fault = () => this.loseReservations(site);
    await allSettled([operation.commit(), ...[compete, compete, fault, fault].map(later)]);
  }

  /** Deposes a leader, or makes those of this process abandon their proposals. */
  private loseReservations({ lifecycle }: TaskProcess): void {
    const { chance, isRunning } = this.tasks;
    if (!isRunning) return;
    if (chance.chance(0.5)) {
      this.world.groupOf(chance.pick(this.checker.groups) ?? -1)?.depose(true);
      return;
    }
    for (const { machine, leading } of lifecycle.activeCore()?.host.all() ?? []) {
      if (leading && machine instanceof NativeShard && machine.keyspace === KEYSPACE)
        machine.giveUp(new Error("injected"));
    }
  }

  private race(people: PeopleKeyspace, email: string): Promise<void> {
    return allSettled(Array.from({ length: 4 }, () => this.claim(people, this.key(), email)));
  }

  /** Commands on one key that are not awaited, of which some need a check. */
  private pipeline(people: PeopleKeyspace): Promise<void> {
    const [key, series] = [this.key(), `w${this.series++}`];
    const emails = [undefined, this.email(), undefined, this.email(), undefined];
    return allSettled(emails.map((it, at) => this.claim(people, key, this.write(it, series, at))));
  }

  /** Transactions with a key in common, which share attempts. */
  private claimTogether({ kv }: TaskProcess): Promise<void> {
    const common = this.key();
    const commit = () => {
      const keys = [...new Set([common, this.key()])];
      const first = EMAILS.indexOf(this.email());
      const writes = new Map(
        keys.map((key, at) => [key, this.write(EMAILS[(first + at) % EMAILS.length])]),
      );
      const operation = kv.atomic();
      for (const [key, write] of writes) operation.command(KEYSPACE, key, { set: write });
      return this.judge(writes, operation.commit());
    };
    return allSettled(Array.from({ length: this.tasks.chance.pick([1, 1, 3])! }, commit));
  }

  private async swap({ kv }: TaskProcess): Promise<void> {
    const keys = [...new Set([this.key(), this.key()])];
    const { isUnique } = this.checker;
    const swapping = kv.transaction(async (tx) => {
      const people = await Promise.all(keys.map((key) => tx.query(KEYSPACE, key, "get")));
      for (const key of keys) {
        const { email } = (people.pop() ?? {}) as Partial<Person>;
        await tx.command(KEYSPACE, key, { set: this.write(email) });
      }
    });
    await swapping.catch((error: unknown) => {
      throw isUnique && hasCode(error, "UNIQUE_VIOLATION")
        ? new Error("a swap was refused")
        : error;
    });
  }

  private async backUp(site: TaskProcess): Promise<void> {
    if (!this.checker.isUnique) return;
    const [backup] = await readBackups(this.tasks, site, [{ name: KEYSPACE }]);
    const emails = [...backup!.entries.values()].flatMap(
      ({ value }) => (value as Person).email ?? [],
    );
    if (new Set(emails).size < emails.length)
      throw new Error(`a backup has a term twice: ${emails}`);
  }

  private async reshard({ kv }: TaskProcess): Promise<void> {
    const maxKeysPerShard = this.tasks.chance.pick([1, POLICY.maxKeysPerShard])!;
    await kv.setKeyspacePolicy(KEYSPACE, { maxShards: POLICY.maxShards, maxKeysPerShard });
  }
}

/** Waits for all calls. An expected error must not hide a violation. */
async function allSettled(calls: readonly Promise<unknown>[]): Promise<void> {
  const outcomes = await Promise.allSettled(calls);
  const errors = outcomes.flatMap((it) => (it.status === "rejected" ? [it.reason] : []));
  if (errors.length > 0) throw errors.find((it) => !(it instanceof RaftKVError)) ?? errors[0];
}

/** The keys that have a field, in the order of an index on it. */
function sortedBy(field: "email" | "team", values: readonly (Person | undefined)[]): string[] {
  const rows = KEYS.flatMap((key, at) => {
    const term = values[at]?.[field];
    return term === undefined ? [] : [`${term} ${key}`];
  });
  return rows.sort().map((row) => row.split(" ")[1]!);
}
