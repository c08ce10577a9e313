/**
 * What few keys in use have. All others share one that has nothing: so each takes little room, and more of them
 * stay in the processor's caches, where commands on many keys otherwise spend their time.
 */
import { REQUESTS_IN_FLIGHT_MAX } from "../limits.ts";
import type { Refusal } from "../machine/machine.ts";
import type { Alarms } from "../shard/alarms.ts";
import { ShardEntry } from "../shard/entry.ts";
import type { Awaited } from "./awaited.ts";
import type { Committed } from "./committed.ts";
import type { LineIndex } from "./line-index.ts";
import type { PartedValue } from "./parted-value.ts";

/** How a query moves the end of a value's life. */
interface Use {
  readonly endsBefore: number;
  readonly ends: number;
}

/** Since when commands wait behind alarms, and how often one that they need not wait for has set another. */
export interface Overtaken {
  readonly since: number;
  times: number;
  /** The names of those that come behind the commands by now. */
  passed?: Set<string>;
}

class Particulars {
  alarms: Alarms | null = null;
  alarmsAfter: Alarms | null = null;
  rung: string | null = null;
  unstored: Refusal | null = null;
  overtaken: Overtaken | null = null;
  use: Use | null = null;
  isEnding: boolean = false;
  parts: PartedValue | null = null;
  view: PartedValue | null = null;
  former: Committed | null = null;
  sections: number = 1;
  isShown: boolean = false;
  isHeard: boolean = false;
  hasIds: boolean = false;
  index: LineIndex | null = null;
  awaited: Awaited | null = null;
  countMax: number = REQUESTS_IN_FLIGHT_MAX;
  failures: number = 0;
}

const USUAL = new Particulars();

/** See the head of this file. */
export class ParticularKey extends ShardEntry {
  private particulars = USUAL;

  private get own(): Particulars {
    if (this.particulars === USUAL) this.particulars = new Particulars();
    return this.particulars;
  }

  /** A new line begins, behind one in which something has run or not. */
  protected beginParticulars(hasRun: boolean): void {
    const own = this.particulars;
    if (own === USUAL) return;
    if (hasRun && own.rung === null) own.overtaken = null;
    own.failures = 0;
    own.isEnding = false;
    own.rung = null;
    own.alarms = own.alarmsAfter;
    own.isShown = false;
    own.hasIds = false;
  }

  /** The alarms that are committed. */
  get alarms(): Alarms | null {
    return this.particulars.alarms;
  }

  set alarms(alarms: Alarms | null) {
    if (alarms !== this.alarms) this.own.alarms = alarms;
  }

  /** The alarms as the line leaves them. */
  get alarmsAfter(): Alarms | null {
    return this.particulars.alarmsAfter;
  }

  set alarmsAfter(alarmsAfter: Alarms | null) {
    if (alarmsAfter !== this.alarmsAfter) this.own.alarmsAfter = alarmsAfter;
  }

  /** The line is what an alarm of this name did. */
  get rung(): string | null {
    return this.particulars.rung;
  }

  set rung(rung: string | null) {
    if (rung !== this.rung) this.own.rung = rung;
  }

  /** Why that could not be stored which the alarm left that is due: it is to come again later. */
  get unstored(): Refusal | null {
    return this.particulars.unstored;
  }

  set unstored(unstored: Refusal | null) {
    if (unstored !== this.unstored) this.own.unstored = unstored;
  }

  /** `null`: no command waits behind an alarm. */
  get overtaken(): Overtaken | null {
    return this.particulars.overtaken;
  }

  set overtaken(overtaken: Overtaken | null) {
    if (overtaken !== this.overtaken) this.own.overtaken = overtaken;
  }

  /** What has yet to be written of a query. */
  get use(): Use | null {
    return this.particulars.use;
  }

  set use(use: Use | null) {
    if (use !== this.use) this.own.use = use;
  }

  /** Does the line only say that the life has ended? */
  get isEnding(): boolean {
    return this.particulars.isEnding;
  }

  set isEnding(isEnding: boolean) {
    if (isEnding !== this.isEnding) this.own.isEnding = isEnding;
  }

  /** The value, where the engine keeps it in pieces. */
  get parts(): PartedValue | null {
    return this.particulars.parts;
  }

  set parts(parts: PartedValue | null) {
    if (parts !== this.parts) this.own.parts = parts;
  }

  /** A value in pieces as the leader hook was last shown it. */
  get view(): PartedValue | null {
    return this.particulars.view;
  }

  set view(view: PartedValue | null) {
    if (view !== this.view) this.own.view = view;
  }

  /** What is committed, if anybody has asked while a line was on its way. */
  get former(): Committed | null {
    return this.particulars.former;
  }

  set former(former: Committed | null) {
    if (former !== this.former) this.own.former = former;
  }

  /** How many sections of its entry the line has. */
  get sections(): number {
    return this.particulars.sections;
  }

  set sections(sections: number) {
    if (sections !== this.sections) this.own.sections = sections;
  }

  /** Did the leader hook want to hear of the last command that ran, whatever came of that? */
  get isHeard(): boolean {
    return this.particulars.isHeard;
  }

  set isHeard(isHeard: boolean) {
    if (isHeard !== this.isHeard) this.own.isHeard = isHeard;
  }

  /** Is the leader hook to hear of a command of the line? */
  get isShown(): boolean {
    return this.particulars.isShown;
  }

  set isShown(isShown: boolean) {
    if (isShown !== this.isShown) this.own.isShown = isShown;
  }

  /** Has a command of the line an id? */
  get hasIds(): boolean {
    return this.particulars.hasIds;
  }

  set hasIds(hasIds: boolean) {
    if (hasIds !== this.hasIds) this.own.hasIds = hasIds;
  }

  /** Of the line, once a command has needed it. */
  get index(): LineIndex | null {
    return this.particulars.index;
  }

  set index(index: LineIndex | null) {
    if (index !== this.index) this.own.index = index;
  }

  /** How many commands a line takes: fewer while one is sought that leaves what cannot be stored. */
  get countMax(): number {
    return this.particulars.countMax;
  }

  set countMax(wanted: number) {
    const countMax = Math.min(wanted, REQUESTS_IN_FLIGHT_MAX);
    if (countMax !== this.countMax) this.own.countMax = countMax;
  }

  /** How often a command of the line has failed. */
  get failures(): number {
    return this.particulars.failures;
  }

  set failures(failures: number) {
    if (failures !== this.failures) this.own.failures = failures;
  }

  /** Commands that were turned away, if any were. */
  get awaited(): Awaited | null {
    return this.particulars.awaited;
  }

  set awaited(awaited: Awaited | null) {
    if (awaited !== this.awaited) this.own.awaited = awaited;
  }
}
