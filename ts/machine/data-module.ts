/** What a user writes to replicate any value of their own as a consensus group. */

/**
 * The code of a replicated value. All three functions are synchronous, and run on the node that leads
 * the group. A command may run more often than it counts: it keeps nothing but the state.
 *
 * States, arguments and results may be whatever the structured clone algorithm takes.
 */
export interface DataModule<State, Arg, Ret, QArg = Arg, QRet = Ret> {
  /** The value that a new group starts with: the same each time, for it is asked until a command has counted. */
  init(): State;
  /** Carries out a command: what its caller gets, and the next value. */
  command(state: State, arg: Arg): [Ret, State];
  /** Answers a read-only request. */
  query(state: State, arg: QArg): QRet;
}

/**
 * Side effects of a group's commands and queries; they run on the node that leads the group. They
 * may be async: nothing waits for them. One that throws or rejects is a `warning` event.
 */
export interface DataHook<State, Arg, Ret, QArg = Arg, QRet = Ret> {
  /**
   * `true`: `onCommandCommitted` is called again, ever later, until it neither throws nor rejects, for one command
   * after the other. The log keeps what is left to do, so it is done at least once, whoever leads by then.
   */
  readonly untilDone?: boolean | undefined;
  /** A command has taken effect. */
  onCommandCommitted?(before: State, arg: Arg, ret: Ret, after: State): void;
  /** A query has been answered. */
  onQueryAnswered?(state: State, arg: QArg, ret: QRet): void;
  /**
   * This node leads the group from now on, and has all that was committed before. Comes before
   * commands and queries of this lead; a hook that is bound while this node leads is told then.
   */
  onElected?(state: State): void;
  /** A node has a replica that votes, from now on; those that a new group begins with are told as well. */
  onFollowerAdded?(state: State, node: string): void;
  /** A node that had such a replica has none any more, or one that does not vote. */
  onFollowerRemoved?(state: State, node: string): void;
  /**
   * The state comes from the data directory, and this node is the first to lead the group since it was
   * activated: all of the group's nodes were away, as far as this one knows. `onElected` follows.
   */
  onRestoredFromFiles?(state: State): void;
}
