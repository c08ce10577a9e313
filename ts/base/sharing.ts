/** The choice of a shared group, which the directory passes on to the fleet. Wire format. */

/** Which shared group a new shard enters. By default it is the largest that suits it, or else a new one. */
export interface Sharing {
  /** This one, if it suits the shard. */
  readonly into?: number;
  /** One that this member leads. */
  readonly leader?: number;
  /** A new one. */
  readonly apart?: true;
  /** An operator has chosen the new group's `leader`, so no other shard may enter. */
  readonly pinned?: true;
}
