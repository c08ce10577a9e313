/** The rarely used fields of a cached key. */
import { REQUESTS_IN_FLIGHT_MAX } from "../../base/limits.ts";
import type { Refusal } from "../../replica/machine/machine.ts";
import type { AwaitedRetries, BatchIndex } from "../commands/ordering.ts";
import type { Alarms } from "../module/alarms.ts";
import { type EntryOwner, ShardEntry } from "../protocol/entry.ts";
import type { ChunkedValue } from "./chunked-value.ts";
import type { Committed } from "./committed.ts";
import type { HookView } from "./hook-view.ts";

/** A TTL extension caused by a query. */
interface TtlExtension {
  readonly endsBefore: number;
  readonly ends: number;
}

/** When commands started to wait behind alarms, and how often a later alarm has set another. */
export interface AlarmPrecedence {
  readonly since: number;
  times: number;
  /** The alarms that must now yield to the commands. */
  passed?: Set<string>;
}

class KeyExtras {
  alarms: Alarms | null = null;
  alarmsAfter: Alarms | null = null;
  firedAlarm: string | null = null;
  alarmError: Refusal | null = null;
  overtaken: AlarmPrecedence | null = null;
  ttlExtension: TtlExtension | null = null;
  isExpiring: boolean = false;
  chunked: ChunkedValue | null = null;
  hookView: HookView | null = null;
  former: Committed | null = null;
  sections: number = 1;
  hasHookEvents: boolean = false;
  isObserved: boolean = false;
  hasIds: boolean = false;
  index: BatchIndex | null = null;
  awaited: AwaitedRetries | null = null;
  countMax: number = REQUESTS_IN_FLIGHT_MAX;
  failures: number = 0;
}

const DEFAULTS = new KeyExtras();

/**
 * Allocates the rare fields on first write. All other keys share one default object, so more of
 * them fit in the CPU caches, whose misses dominate workloads with many keys.
 */
export class KeyWithExtras<Owner extends EntryOwner> extends ShardEntry<Owner> {
  private extras = DEFAULTS;

  private get own(): KeyExtras {
    if (this.extras === DEFAULTS) this.extras = new KeyExtras();
    return this.extras;
  }

  /** Resets the per-batch fields. `hasRun` is whether the previous batch had commands. */
  protected resetBatchExtras(hasRun: boolean): void {
    const own = this.extras;
    if (own === DEFAULTS) return;
    if (hasRun && own.firedAlarm === null) own.overtaken = null;
    own.failures = 0;
    own.isExpiring = false;
    own.firedAlarm = null;
    own.alarms = own.alarmsAfter;
    own.hasHookEvents = false;
    own.hasIds = false;
  }

  /** The alarms that are committed. */
  get alarms(): Alarms | null {
    return this.extras.alarms;
  }

  set alarms(alarms: Alarms | null) {
    if (alarms !== this.alarms) this.own.alarms = alarms;
  }

  /** The alarms after the batch. */
  get alarmsAfter(): Alarms | null {
    return this.extras.alarmsAfter;
  }

  set alarmsAfter(alarmsAfter: Alarms | null) {
    if (alarmsAfter !== this.alarmsAfter) this.own.alarmsAfter = alarmsAfter;
  }

  /** The name of the alarm that produced this batch, if any. */
  get firedAlarm(): string | null {
    return this.extras.firedAlarm;
  }

  set firedAlarm(firedAlarm: string | null) {
    if (firedAlarm !== this.firedAlarm) this.own.firedAlarm = firedAlarm;
  }

  /** The error if the due alarm's result could not be stored. The alarm is then rescheduled. */
  get alarmError(): Refusal | null {
    return this.extras.alarmError;
  }

  set alarmError(alarmError: Refusal | null) {
    if (alarmError !== this.alarmError) this.own.alarmError = alarmError;
  }

  /** Set while commands wait behind an alarm. */
  get overtaken(): AlarmPrecedence | null {
    return this.extras.overtaken;
  }

  set overtaken(overtaken: AlarmPrecedence | null) {
    if (overtaken !== this.overtaken) this.own.overtaken = overtaken;
  }

  /** A TTL extension that has not been proposed yet. */
  get ttlExtension(): TtlExtension | null {
    return this.extras.ttlExtension;
  }

  set ttlExtension(ttlExtension: TtlExtension | null) {
    if (ttlExtension !== this.ttlExtension) this.own.ttlExtension = ttlExtension;
  }

  /** Whether the batch is just an expiry. */
  get isExpiring(): boolean {
    return this.extras.isExpiring;
  }

  set isExpiring(isExpiring: boolean) {
    if (isExpiring !== this.isExpiring) this.own.isExpiring = isExpiring;
  }

  /** Set if the engine stores the value in chunks. */
  get chunked(): ChunkedValue | null {
    return this.extras.chunked;
  }

  set chunked(chunked: ChunkedValue | null) {
    if (chunked !== this.chunked) this.own.chunked = chunked;
  }

  /** The copy of a chunked value that the leader hook last saw. */
  get hookView(): HookView | null {
    return this.extras.hookView;
  }

  set hookView(hookView: HookView | null) {
    if (hookView !== this.hookView) this.own.hookView = hookView;
  }

  /** The committed state, loaded if a query arrives while a batch is uncommitted. */
  get former(): Committed | null {
    return this.extras.former;
  }

  set former(former: Committed | null) {
    if (former !== this.former) this.own.former = former;
  }

  /** The number of entry sections that the batch occupies. */
  get sections(): number {
    return this.extras.sections;
  }

  set sections(sections: number) {
    if (sections !== this.sections) this.own.sections = sections;
  }

  /** Whether a hook was listening when the last command ran, even if that command failed. */
  get isObserved(): boolean {
    return this.extras.isObserved;
  }

  set isObserved(isObserved: boolean) {
    if (isObserved !== this.isObserved) this.own.isObserved = isObserved;
  }

  /** Whether the batch has hook events. */
  get hasHookEvents(): boolean {
    return this.extras.hasHookEvents;
  }

  set hasHookEvents(hasHookEvents: boolean) {
    if (hasHookEvents !== this.hasHookEvents) this.own.hasHookEvents = hasHookEvents;
  }

  /** Whether any command in the batch has an idempotency key. */
  get hasIds(): boolean {
    return this.extras.hasIds;
  }

  set hasIds(hasIds: boolean) {
    if (hasIds !== this.hasIds) this.own.hasIds = hasIds;
  }

  /** The batch's index, built on demand. */
  get index(): BatchIndex | null {
    return this.extras.index;
  }

  set index(index: BatchIndex | null) {
    if (index !== this.index) this.own.index = index;
  }

  /** The batch size limit, lowered while bisecting for a command whose value cannot be stored. */
  get countMax(): number {
    return this.extras.countMax;
  }

  set countMax(wanted: number) {
    const countMax = Math.min(wanted, REQUESTS_IN_FLIGHT_MAX);
    if (countMax !== this.countMax) this.own.countMax = countMax;
  }

  /** The number of command failures in the batch. */
  get failures(): number {
    return this.extras.failures;
  }

  set failures(failures: number) {
    if (failures !== this.failures) this.own.failures = failures;
  }

  /** The outstanding retries of rejected commands, if any. */
  get awaited(): AwaitedRetries | null {
    return this.extras.awaited;
  }

  set awaited(awaited: AwaitedRetries | null) {
    if (awaited !== this.awaited) this.own.awaited = awaited;
  }
}
