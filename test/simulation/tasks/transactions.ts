/** Transfers between the accounts of two keyspaces, with audits, plain calls, backups and snapshots. */
import { RaftKVError } from "../../../ts/base/errors.ts";
import type { Snapshot } from "../../../ts/node/api/snapshot.ts";
import type { ValuePerKey } from "../../../ts/shard/module/module.ts";
import {
  LedgerChecker,
  type LedgerEntry,
  type LedgerScan,
  type LedgerView,
  type Transfer,
} from "../invariants/ledger.ts";
import { policyIn } from "../policies.ts";
import type { Owner } from "../virtual-time.ts";
import type { World } from "../world.ts";
import { readBackups } from "./backups.ts";
import { CARTS, COUPONS, Coupons } from "./coupons.ts";
import type { Task, TaskProcess, TaskRunner } from "./runner.ts";
import type { Program } from "./workers.ts";

type Entries = readonly LedgerEntry[];

/** The first keyspace splits and merges. */
const KEYSPACES = ["ledger", "vault"] as const;
/** The keyspaces of `acrossGroups`. */
export const LEDGER_KEYSPACES: readonly string[] = [...KEYSPACES, COUPONS, CARTS];
const POLICY = { minShards: 2, maxShards: 4, maxKeysPerShard: 1_000 };
const ACCOUNTS = Array.from({ length: 8 }, (_, at) => `account-${at}`);
const TIMEOUTS_MS: readonly number[] = [100, 1_000, 10_000, 10_000];
/** A dead coordinator's locks are released within this time, and its records soon after. */
const RECOVERY_MS_MAX = 3_000;

/** A command appends its entry and returns the earlier ones. `null` fails. */
const ledgerModule: ValuePerKey<Entries, string, LedgerEntry | null, Entries, "all", Entries> = {
  command: (entries = [], _size, _key, entry) => {
    if (entry === null) throw new Error("declined");
    return [entries, 1, [...entries, entry], entries.length + 1];
  },
  query: (entries) => [entries, 1],
};

function keyspaceOf(account: string): string {
  const at = ACCOUNTS.indexOf(account);
  return at === -1 ? COUPONS : KEYSPACES[at % 4 === 0 ? 1 : 0];
}

/** The query that returns an account's entries. */
const queryOf = (keyspace: string) => (keyspace === COUPONS ? "get" : "all");

function queryAll(
  reader: { query(keyspace: string, key: string, query: string): Promise<unknown> },
  accounts: readonly string[],
) {
  const query = (it: string) => reader.query(keyspaceOf(it), it, queryOf(keyspaceOf(it)));
  return Promise.all(accounts.map(query));
}

function viewOf(accounts: Iterable<string>, results: readonly unknown[]): LedgerView {
  return new Map([...accounts].map((account, at) => [account, (results[at] ?? []) as Entries]));
}

/** One call on an account. Without an entry it is a query. */
type Step = readonly [account: string, entry?: LedgerEntry | null];

type Options = { readonly timeout: number; readonly id?: string };

/** The transaction workload. `LedgerChecker` validates every result. */
export class TransactionTasks {
  private readonly world: World;
  private readonly tasks: TaskRunner;
  private readonly ledger = new LedgerChecker();
  private readonly opened = new WeakSet<Owner>();
  /** Transfers with an idempotency key that are yet to be repeated. */
  private readonly unsettled: Transfer[] = [];

  private readonly isOrdered: boolean;
  private coupons: Coupons | undefined;

  /** Snapshots can list and count only ordered keyspaces. */
  constructor(world: World, tasks: TaskRunner, isOrdered: boolean) {
    this.isOrdered = isOrdered;
    this.world = world;
    this.tasks = tasks;
  }

  async bind(program: Program): Promise<void> {
    for (const name of KEYSPACES) await program.kv.bindKeyspace(name, ledgerModule);
    await this.coupons?.bind(program);
  }

  all(): Task[] {
    const steady = (name: string, pause: number, run: Task["work"]): Task => ({
      ...this.task(name, pause, run),
      mustProgress: true,
    });
    const transfer = steady("transfer", 100, (site) => this.transfer(site));
    return [
      ...[transfer, transfer, transfer, transfer],
      this.task("burst", 1_500, (site) => this.burst(site)),
      this.task("repeated transfer", 300, (site) => this.repeat(site)),
      { ...this.task("declined", 500, (site) => this.decline(site)), codes: ["COMMAND_FAILED"] },
      steady("audit", 100, (site) => this.read(site, this.someAccounts(ACCOUNTS.length))),
      steady("plain read", 30, (site) => this.read(site, this.someAccounts(1))),
      this.task("ledger backup", 1_000, (site) => this.backUp(site)),
      this.task("ledger resharding", 2_000, (site) => this.reshard(site)),
    ];
  }

  /** Snapshots beside transactions and chains of plain commands. */
  withSnapshots(): Task[] {
    const transfer = this.task("transfer", 100, (site) => this.transfer(site));
    const chain = this.task("chain", 100, (site) => this.chain(site));
    const snapshot = this.task("snapshot", 200, (site) => this.snapshot(site));
    return [
      ...[transfer, transfer, chain, chain, snapshot],
      this.task("overlapping snapshots", 200, (site) => this.overlap(site)),
      this.task("plain read", 30, (site) => this.read(site, this.someAccounts(1))),
      this.task("ledger resharding", 2_000, (site) => this.reshard(site)),
    ];
  }

  /**
   * Every kind of transaction and reader, and puts and TTLs in two stores. The keyspaces begin in one
   * group, and the caller splits and moves their shards, so both ways to commit run on the same keys.
   */
  acrossGroups(): Task[] {
    const coupons = new Coupons(this.tasks, this.ledger);
    this.coupons = coupons;
    const transfer = this.task("transfer", 200, (site) => this.transfer(site));
    const redeem = this.task("coupon", 300, (site) => this.redeem(site, coupons));
    return [
      ...[transfer, transfer, redeem, redeem],
      this.task("coupon by put", 400, (site) => coupons.put(site)),
      this.task("cart", 400, (site) => coupons.keepCart(site)),
      this.task("chain", 300, (site) => this.chain(site)),
      this.task("burst", 2_000, (site) => this.burst(site)),
      this.task("repeated transfer", 500, (site) => this.repeat(site)),
      { ...this.task("declined", 800, (site) => this.decline(site)), codes: ["COMMAND_FAILED"] },
      this.task("audit", 300, (site) => this.read(site, this.someAccounts(ACCOUNTS.length))),
      this.task("plain read", 60, (site) => this.read(site, this.someAccounts(1))),
      this.task("snapshot", 300, (site) => this.snapshot(site)),
      this.task("ledger backup", 500, (site) => this.backUp(site)),
    ];
  }

  /** Checks that recovery leaves nothing behind, and then the final values. */
  async finish(): Promise<void> {
    const { time, running } = this.world;
    const isClean = () =>
      running.every(({ shards }) =>
        shards.values().every(({ state }) => state.describeTransactions() === null),
      );
    await time.until("release of all locks and commit records", isClean, RECOVERY_MS_MAX);
    const readAll = async ({ kv }: TaskProcess) => {
      const { accounts } = this;
      this.ledger.check(viewOf(accounts, await queryAll(kv, accounts)));
    };
    await this.tasks.succeed(this.task("final read", 0, readAll));
    if (!this.isOrdered) return;
    await this.tasks.succeed(this.task("final snapshot", 0, (site) => this.snapshot(site)));
  }

  /** All accounts so far. */
  private get accounts(): string[] {
    return [...ACCOUNTS, ...(this.coupons?.names ?? [])];
  }

  /** The keyspaces with accounts. */
  private get keyspaces(): readonly string[] {
    return this.coupons === undefined ? KEYSPACES : [...KEYSPACES, COUPONS];
  }

  private task(name: string, pause: number, run: Task["work"]): Task {
    const work = async (site: TaskProcess) => {
      if (!this.opened.has(site.owner)) {
        for (const name of KEYSPACES)
          await site.kv.openKeyspace(name, ledgerModule, null, policyIn(this.world, POLICY), {
            ordered: this.isOrdered,
          });
        await this.coupons?.open(site);
        this.opened.add(site.owner);
      }
      await run(site);
    };
    return { name, pause, work };
  }

  private someAccounts(most: number): string[] {
    const { chance } = this.tasks;
    return [...new Set(Array.from({ length: most }, () => chance.pick(ACCOUNTS)!))];
  }

  /** Runs the steps as a one-shot or an interactive transaction. */
  private run(
    site: TaskProcess,
    steps: readonly Step[],
    options: Options,
    sleepMs = 200,
  ): Promise<unknown[]> {
    const { kv } = site;
    // A repeat must have the same form as the first call with its ID.
    if (options.id === undefined ? this.tasks.chance.chance(0.5) : /[02468]$/.test(options.id)) {
      const operation = kv.atomic();
      for (const [account, entry] of steps) {
        if (entry === undefined) operation.query(keyspaceOf(account), account, "all");
        else operation.command(keyspaceOf(account), account, entry);
      }
      return operation.commit(options);
    }
    return kv.transaction(async (tx) => {
      const results: unknown[] = [];
      for (const [account, entry] of steps) {
        const keyspace = keyspaceOf(account);
        if (entry === null && this.tasks.chance.chance(0.5)) {
          tx.defer(keyspace, account, entry);
          continue;
        }
        const call =
          entry === undefined
            ? tx.query(keyspace, account, "all")
            : tx.command(keyspace, account, entry);
        results.push(await call);
        if (sleepMs > 0) await this.tasks.maybeSleep(site, sleepMs);
      }
      return results;
    }, options);
  }

  private options(): Options {
    return { timeout: this.tasks.chance.pick(TIMEOUTS_MS)! };
  }

  private newTransfer(coupon?: string): Transfer {
    const accounts = this.someAccounts(this.tasks.chance.pick([1, 2, 2, 3])!);
    const amountAt = (at: number) => (at === 0 ? 1 - accounts.length : 1);
    const amounts = new Map(accounts.map((account, at) => [account, amountAt(at)]));
    return this.ledger.begin(coupon === undefined ? amounts : amounts.set(coupon, 0));
  }

  /** A transfer on one account is a plain command. Others may also read a further account. */
  private async transfer(site: TaskProcess, sleepMs?: number): Promise<void> {
    const transfer = this.newTransfer();
    const steps = stepsOf(transfer);
    const [[account, entry]] = steps as [Step];
    const { chance } = this.tasks;
    const hasId = steps.length > 1 && chance.chance(0.2);
    const read = hasId ? [] : this.someAccounts(1).filter((it) => !transfer.amounts.has(it));
    const options = { ...this.options(), ...(hasId && { id: transfer.id }) };
    const judge = this.ledger.beginRead(transfer.id);
    if (hasId) this.unsettled.push(transfer);
    try {
      const results =
        steps.length === 1
          ? [await site.kv.command(keyspaceOf(account), account, entry)]
          : await this.run(site, [...steps, ...read.map((it): Step => [it])], options, sleepMs);
      const accounts = [...transfer.amounts.keys()];
      // With an ID, a repeat may have committed it before this call began to run.
      if (!hasId) judge(viewOf(steps.length === 1 ? accounts : [...accounts, ...read], results));
      this.ledger.committed(transfer, viewOf(accounts, results));
    } catch (error) {
      if (!hasId && error instanceof RaftKVError && error.outcome === "not applied")
        transfer.outcome = "not applied";
      throw error;
    }
  }

  private async redeem(site: TaskProcess, coupons: Coupons): Promise<void> {
    const coupon = coupons.newest;
    const transfer = this.newTransfer(coupon);
    const { id, amounts } = transfer;
    const steps = [...amounts]
      .filter(([account]) => account !== coupon)
      .map(([account, amount]) => [keyspaceOf(account), account, [id, amount]] as const);
    const options = { ...this.options(), ...(this.tasks.chance.chance(0.5) && { id }) };
    try {
      await coupons.redeem(site, transfer, coupon, steps, options);
    } catch (error) {
      if (error instanceof RaftKVError && error.outcome === "not applied")
        transfer.outcome = "not applied";
      throw error;
    }
  }

  /** Concurrent transactions of one process share attempts and turns, including one that fails. */
  private async burst(site: TaskProcess): Promise<void> {
    const transfers = Array.from({ length: 10 }, () => this.transfer(site, 0));
    const declined = this.decline(site).catch((error: unknown) => {
      if (!(error instanceof RaftKVError && error.code === "COMMAND_FAILED")) throw error;
    });
    await settleAll([...transfers, declined, this.read(site, ACCOUNTS)]);
  }

  /** Repeats a transfer under its idempotency key, whose TTL needs clocks that agree. */
  private async repeat(site: TaskProcess): Promise<void> {
    const transfer = this.unsettled.pop();
    if (transfer === undefined || !this.tasks.haveClocksAgreed) return;
    const results = await this.run(site, stepsOf(transfer), { ...this.options(), id: transfer.id });
    this.ledger.committed(transfer, viewOf(transfer.amounts.keys(), results));
  }

  private async decline(site: TaskProcess): Promise<void> {
    const transfer = this.newTransfer();
    transfer.outcome = "not applied";
    await this.run(site, [...stepsOf(transfer), [this.someAccounts(1)[0]!, null]], this.options());
    throw new Error(`${transfer.id} committed although one of its commands threw`);
  }

  private async read(site: TaskProcess, accounts: readonly string[]): Promise<void> {
    const [first, second] = accounts as [string, string?];
    const judge = this.ledger.beginRead(second === undefined ? "a plain read" : "an audit");
    const steps = accounts.map((account): Step => [account]);
    const results =
      second === undefined
        ? [await site.kv.query(keyspaceOf(first), first, "all")]
        : await this.run(site, steps, this.options());
    judge(viewOf(accounts, results));
  }

  /** Each plain command is sent once the one before it is acknowledged. */
  private async chain({ kv }: TaskProcess, most = ACCOUNTS.length): Promise<void> {
    for (const account of this.someAccounts(most)) {
      const transfer = this.ledger.begin(new Map([[account, 0]]));
      const before = await kv.command(keyspaceOf(account), account, [transfer.id, 0]);
      this.ledger.committed(transfer, viewOf([account], [before]));
    }
  }

  /** Reads all accounts by key, and again after a while by every kind of scan. */
  private async snapshot(site: TaskProcess): Promise<void> {
    const beginRun = this.ledger.beginSnapshot();
    const readCart = this.coupons?.beginSnapshot();
    const read = async (view: Snapshot) => {
      const [judge, { accounts }] = [beginRun(), this];
      const found = viewOf(accounts, await queryAll(view, accounts));
      const judgeCart = await readCart?.(view);
      await this.tasks.maybeSleep(site, 2_000);
      const scans = await Promise.all(this.keyspaces.map((name) => scan(view, name)));
      return { judge, judgeCart, found, scans };
    };
    // Only the last run counts: one that lost a view is void.
    const keyspaces = this.coupons === undefined ? KEYSPACES : LEDGER_KEYSPACES;
    const { judge, judgeCart, found, scans } = await site.kv.snapshot(keyspaces, read);
    judge(found, scans);
    judgeCart?.();
  }

  /** The second snapshot must have a write that finished while the first was being taken. */
  private async overlap(site: TaskProcess): Promise<void> {
    const second = this.chain(site, 1).then(() => this.snapshot(site));
    await settleAll([this.snapshot(site), second]);
  }

  private async backUp(site: TaskProcess): Promise<void> {
    const judge = this.ledger.beginBackup();
    const backups = await readBackups(
      this.tasks,
      site,
      this.keyspaces.map((name) => ({ name })),
    );
    const entries = new Map(backups.flatMap((backup) => [...backup.entries]));
    const { accounts } = this;
    judge(
      viewOf(
        accounts,
        accounts.map((account) => entries.get(account)?.value),
      ),
    );
  }

  private async reshard({ kv }: TaskProcess): Promise<void> {
    const maxKeysPerShard = this.tasks.chance.pick([1, POLICY.maxKeysPerShard])!;
    await kv.setKeyspacePolicy(KEYSPACES[0], { maxShards: POLICY.maxShards, maxKeysPerShard });
  }
}

/** Like `Promise.all`, but an expected error does not hide a violation. */
async function settleAll(calls: readonly Promise<void>[]): Promise<void> {
  const outcomes = await Promise.allSettled(calls);
  const errors = outcomes.flatMap((it) => (it.status === "rejected" ? [it.reason] : []));
  if (errors.length > 0) throw errors.find((it) => !(it instanceof RaftKVError)) ?? errors[0];
}

async function scan(view: Snapshot, name: string): Promise<LedgerScan> {
  const keyspace = view.keyspace(name);
  const entries = await Array.fromAsync(keyspace.entries({ query: queryOf(name) }));
  return {
    entries: viewOf(
      entries.map(({ key }) => key as string),
      entries.map(({ value }) => value),
    ),
    keys: (await Array.fromAsync(keyspace.keys())) as string[],
    count: await keyspace.count(),
  };
}

function stepsOf({ id, amounts }: Transfer): Step[] {
  return [...amounts].map(([account, amount]) => [account, [id, amount]]);
}
