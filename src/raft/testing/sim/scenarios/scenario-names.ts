/** The scenarios that a run can be biased towards. */
/** Scenarios that need only faults and ordinary client calls. */
export const BASIC_SCENARIOS = [
  /** A leader is isolated while its clients keep writing. Messages are small. */
  'isolatedLeader',
  /** A slow disk, links that drop large packets, and short-lived leaders. */
  'flapping',
  /** Applying entries is slow, and nodes restart while they are applying. */
  'slowApply',
  /** Disk writes take longer than client timeouts. */
  'shortClientTimeouts',
  /** Members are replaced while the network is partitioned between old and new ones. */
  'reconfiguration',
  /**
   * Nodes restart while responses to their reads are in flight. Some of the responses are
   * duplicated.
   */
  'delayedResponses',
  /** Leadership moves to a member with a slow disk, which then crashes. */
  'slowNewLeader',
  /**
   * Elections fail under packet loss, an old leader has many uncommitted entries, and a voter never
   * comes back.
   */
  'failedElections',
] as const

/** Scenarios that add operator actions or lease reads to the plan. */
export const OPERATOR_SCENARIOS = [
  /**
   * A leader is isolated, and its clock drifts from those of the other nodes by as much as leases
   * allow.
   */
  'clockDrift',
  /**
   * Some voters lose contact with the leader and campaign, while the voters that are still in
   * contact restart.
   */
  'partialLeaderContact',
  /** An external state is restored during membership or leadership changes. */
  'externalRestore',
] as const

/** Scenarios in which the leader leaves the group. */
export const LEADER_EXIT_SCENARIOS = [
  /** A leader removes itself, and its last messages are lost. */
  'leaderSelfRemoval',
] as const

export type Scenario =
  | (typeof BASIC_SCENARIOS)[number]
  | (typeof OPERATOR_SCENARIOS)[number]
  | (typeof LEADER_EXIT_SCENARIOS)[number]
