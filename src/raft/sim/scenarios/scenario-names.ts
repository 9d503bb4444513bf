/** The scenarios that a run can be biased towards. */
/** Scenarios that need only faults and ordinary client calls. */
export const BASIC_SCENARIOS = [
  /** A leader is isolated while its clients keep writing. Messages are small. */
  'isolatedLeader',
  /** A slow disk, links that drop large packets, and short-lived leaders. */
  'flapping',
  /** Applying is slow, and nodes restart in the middle of it. */
  'slowApply',
  /** Disk writes take longer than client timeouts. */
  'shortClientTimeouts',
  /** Members are replaced while the network is partitioned between old and new ones. */
  'reconfiguration',
  /** Readers restart while responses to them are in flight, some of them duplicated. */
  'delayedResponses',
  /** Leadership moves to a member with a slow disk, which then crashes. */
  'slowNewLeader',
  /** Elections fail under packet loss, an old leader has a long tail, and a voter never returns. */
  'failedElections',
] as const

/** Scenarios that add operator actions or lease reads to the plan. */
export const OPERATOR_SCENARIOS = [
  /** A leader is isolated, and its clock and the others' drift as far apart as leases allow. */
  'clockDrift',
  /** Some voters lose contact with the leader and campaign, while those in contact restart. */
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
