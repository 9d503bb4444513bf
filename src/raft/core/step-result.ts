/**
 * The outcome of a call to `step`.
 *
 * - `dropped`: a proposal was made with no leader, during a transfer or over a limit. Retry later.
 * - `refused`: the leader rejected a configuration change and appended an empty entry instead.
 * - `peerNotFound`: a response came from a non-member.
 * - `localMessage`: a message type that only this member may send came from the network.
 *
 * `ok` only means that the input was accepted: a proposal can still be lost if the leader changes.
 */
export type StepResult = 'ok' | 'dropped' | 'refused' | 'peerNotFound' | 'localMessage'
