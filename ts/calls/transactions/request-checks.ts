/** Validates the transaction requests of other nodes, including untrusted clients. */
import { isUint8Array } from "node:util/types";
import { copyKey, type Key } from "../../base/codec/key.ts";
import { HASH_END, isClientNode, TRANSACTION_KEYS_MAX } from "../../base/limits.ts";
import type { TransactionRequest } from "../../shard/protocol/transaction-messages.ts";
import type { Caller } from "../rpc/node-rpc.ts";

const WORD_END: number = 2 ** 32;
const NUMBER_END: number = 2 ** 53;

/** Whether a request is well formed, and its caller may send it. */
export function isAllowed(given: unknown, caller: Caller): given is TransactionRequest {
  const it = Object(given) as Readonly<Record<string, unknown>>;
  const isMember = !isClientNode(caller.node);
  if (!isBelow(it.turn ?? 0, NUMBER_END)) return false;
  if (it.members !== undefined && !isList(it.members, isMemberPlan)) return false;
  if (!isList(it.duplicates ?? [], isPlace)) return false;
  switch (it.type) {
    case "reserve":
      return it.turn !== undefined && areKeys(it.keys, isMember);
    case "renew":
    case "release":
      return isBelow(it.request, NUMBER_END);
    case "dryRun":
      return isBelow(it.request ?? 0, NUMBER_END) && areKeys(it.keys, isMember);
    case "prepare":
      return isBelow(it.request, NUMBER_END) && isHome(it.home) && areKeys(it.keys, isMember);
    case "decide":
      return (
        isBelow(it.request, NUMBER_END) &&
        isBelow(it.acknowledged, it.request + 1) &&
        isHome(it.home) &&
        areKeys(it.keys, isMember) &&
        isList(it.participants, isParticipant) &&
        (it.parts === undefined || (it.participants.length === 0 && areParts(it.parts, it.keys))) &&
        areInsertions(it.gains ?? []) &&
        areTermChanges(it.termChanges ?? [])
      );
    case "probe":
      return isMember;
    case "resolve": {
      if (!isAttempt(it.attempt) || typeof it.isCommitted !== "boolean") return false;
      const isOwnAbort = !it.isCommitted && it.attempt[0] === caller.node;
      return isTuple([it.hash, it.position], [HASH_END, NUMBER_END]) && (isMember || isOwnAbort);
    }
    case "recover":
      return isMember && isAttempt(it.attempt) && isHome(it.home);
    default:
      return false;
  }
}

function isBelow(value: unknown, end: number): value is number {
  return Number.isInteger(value) && (value as number) >= 0 && (value as number) < end;
}

function isTuple(value: unknown, ends: readonly number[]): value is number[] {
  const isSized = Array.isArray(value) && value.length === ends.length;
  return isSized && ends.every((end, at) => isBelow(value[at], end));
}

function isAttempt(value: unknown): value is number[] {
  return isTuple(value, [NUMBER_END, WORD_END, NUMBER_END]);
}

function isHome(value: unknown): boolean {
  return isTuple(value, [WORD_END, HASH_END, WORD_END]);
}

/** Position 0 would stand for any intent. */
function isParticipant(value: unknown): boolean {
  return isTuple(value, [WORD_END, HASH_END, NUMBER_END]) && value[2] !== 0;
}

function areInsertions(value: unknown): boolean {
  const isInsertion = (given: unknown) => {
    const { keyspace, index, term, key, hash } = Object(given) as Readonly<Record<string, unknown>>;
    const isNamed = typeof keyspace === "string" && typeof index === "string";
    const isTerm = typeof term === "string" && /^\d{1,9}:/.test(term);
    return isNamed && isTerm && isKey(key) && isBelow(hash, HASH_END);
  };
  return Array.isArray(value) && [...value].every(isInsertion);
}

function areStrings(value: unknown): boolean {
  return Array.isArray(value) && [...value].every((item) => typeof item === "string");
}

function areTermChanges(value: unknown): boolean {
  const isChange = (given: unknown) => {
    const { place, keyspace, key, before, after } = Object(given) as Record<string, unknown>;
    const hasTerms = areStrings(before) && areInsertions(after);
    return isPlace(place) && typeof keyspace === "string" && isKey(key) && hasTerms;
  };
  return Array.isArray(value) && [...value].every(isChange);
}

function isPlace(value: unknown): boolean {
  return isBelow(value, WORD_END);
}

/** `every` would skip the holes of a sparse array. */
function isList(value: unknown, isItem: (item: unknown) => boolean): value is unknown[] {
  if (!Array.isArray(value) || value.length > TRANSACTION_KEYS_MAX + 1) return false;
  return [...value].every(isItem);
}

function isMemberPlan(value: unknown): boolean {
  const isRange = (range: unknown) => isTuple(range, [WORD_END, WORD_END, WORD_END]);
  return Array.isArray(value) && isList(value[1], isRange);
}

/** Several distinct shards, which have all the keys between them. */
function areParts(value: unknown, keys: readonly unknown[]): boolean {
  if (!isList(value, (part) => isTuple(part, [WORD_END, WORD_END]) && part[1] !== 0)) return false;
  const counts = new Map(value as [number, number][]);
  const total = counts.values().reduce((sum, count) => sum + count, 0);
  return counts.size === value.length && counts.size > 1 && total === keys.length;
}

function areKeys(value: unknown, isMember: boolean): value is unknown[] {
  return isList(value, (plan) => isPlan(plan, isMember)) && value.length > 0;
}

function isPlan(value: unknown, isMember: boolean): boolean {
  if (!Array.isArray(value)) return false;
  const [key, operations, draft] = value as unknown[];
  if (!Array.isArray(operations) || (draft !== undefined && !isUint8Array(draft))) return false;
  // An argument is both decoded and copied into hook events, which must see the same bytes.
  for (const operation of operations) {
    if (!Array.isArray(operation) || !isUint8Array(operation[1])) return false;
    // A restore bypasses the module.
    if (operation.length > 2 && !isMember) return false;
  }
  return isKey(key);
}

function isKey(value: unknown): boolean {
  try {
    copyKey(value as Key);
    return true;
  } catch {
    return false;
  }
}
