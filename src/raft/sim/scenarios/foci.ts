/** The scenarios that a run can be biased towards. */
/** Scenarios that need only faults and ordinary client calls. */
export const FOCI = [
  /** A leader is isolated while its clients keep writing. Messages are small. */
  'stranded',
  /** A slow disk, links that drop large packets, and short-lived leaders. */
  'flapping',
  /** Applying is slow, and nodes restart in the middle of it. */
  'slowMachine',
  /** Disk writes take longer than client timeouts. */
  'impatient',
  /** Members are replaced while the network is partitioned between old and new ones. */
  'reshaping',
  /** Readers restart while responses to them are in flight, some of them duplicated. */
  'lateAnswers',
  /** Leadership moves to a member with a slow disk, which then crashes. */
  'slowWinner',
  /** Elections fail under packet loss, an old leader has a long tail, and a voter never returns. */
  'standoff',
] as const

/** Scenarios that add operator actions or lease reads to the plan. */
export const OPERATOR_FOCI = [
  /** A leader is isolated, and its clock and the others' drift as far apart as leases allow. */
  'clocksApart',
  /** Some voters lose contact with the leader and campaign, while those in contact restart. */
  'halfHeard',
  /** An external state is restored during membership or leadership changes. */
  'broughtState',
] as const

/** Scenarios in which the leader leaves the group. */
export const LEADER_EXIT_FOCI = [
  /** A leader removes itself, and its last messages are lost. */
  'lastWord',
] as const

export type Focus =
  | (typeof FOCI)[number]
  | (typeof OPERATOR_FOCI)[number]
  | (typeof LEADER_EXIT_FOCI)[number]
