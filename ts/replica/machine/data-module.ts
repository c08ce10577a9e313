/** The interfaces that an application implements for a consensus group. */

/**
 * A consensus group's module, which defines the commands and queries on one replicated value.
 *
 * Callbacks must be synchronous, and run on the group's leader. A command takes effect at most once
 * but may run several times, so it must have no side effects. States, arguments and results must be
 * supported by the structured clone algorithm.
 *
 * @example
 * ```ts
 * const counter: DataModule<number, number, number, "get"> = {
 *   init: () => 0,
 *   command: (count, by) => [count + by, count + by],
 *   query: (count) => count,
 * };
 * ```
 */
export interface DataModule<State, Arg, Ret, QArg = Arg, QRet = Ret> {
  /**
   * Creates the initial state. It may be called repeatedly until the first command commits.
   *
   * @returns An equal value on every call.
   */
  init(): State;
  /**
   * Computes the next state. If the callback throws, the call fails with `COMMAND_FAILED`.
   *
   * @param state The current state.
   * @param arg The caller's argument.
   * @returns `[result, nextState]`.
   */
  command(state: State, arg: Arg): [Ret, State];
  /**
   * Reads the state. If the callback throws, the call fails with `QUERY_FAILED`.
   *
   * @param state The current state, which must not be modified.
   * @param arg The caller's argument.
   * @returns The caller's result.
   */
  query(state: State, arg: QArg): QRet;
}

/**
 * Callbacks for side effects, which run only on a group's leader. They may be async and do not
 * delay the caller. An exception or rejection is emitted as a `warning` event.
 */
export interface DataHook<State, Arg, Ret, QArg = Arg, QRet = Ret> {
  /**
   * If `true`, `onCommandCommitted` is retried with backoff until it succeeds, one command at a
   * time. Pending calls are replicated, so each completes at least once, even after a failover.
   */
  readonly untilDone?: boolean | undefined;
  /**
   * Called after a command commits.
   *
   * @param before The previous state.
   * @param arg The command's argument.
   * @param ret The command's result.
   * @param after The new state.
   */
  onCommandCommitted?(before: State, arg: Arg, ret: Ret, after: State): void;
  /**
   * Called after a query.
   *
   * @param state The state that was read.
   * @param arg The query's argument.
   * @param ret The query's result.
   */
  onQueryAnswered?(state: State, arg: QArg, ret: QRet): void;
  /**
   * Called when this node has become the leader and applied all committed entries, before it serves
   * commands or queries. Also called if the hook is bound while this node already leads.
   *
   * @param state The current state.
   */
  onElected?(state: State): void;
  /**
   * Called when a node becomes a voter, including the initial followers of a new group.
   *
   * @param state The current state.
   * @param node The follower's node.
   */
  onFollowerAdded?(state: State, node: string): void;
  /**
   * Called when a voter is removed or demoted to a learner.
   *
   * @param state The current state.
   * @param node The former voter's node.
   */
  onFollowerRemoved?(state: State, node: string): void;
  /**
   * Called before `onElected` if the state was loaded from the data directory and this node has
   * seen no other leader since activation. This suggests that all of the group's nodes were down.
   *
   * @param state The restored state.
   */
  onRestoredFromFiles?(state: State): void;
}
