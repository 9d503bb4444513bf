/**
 * The main entry point of raft-ts, a standalone Raft consensus library.
 *
 * These exports are deprecated because applications do not need them: `resolveRaftOptions`,
 * `OBSERVATIONS_MAX`, `CODEC_VERSION`, and the encode and decode functions, which should be
 * imported from `transport.ts` instead.
 */
export { Raft } from './runtime/raft.ts'
export type { StartSettings } from './runtime/start.ts'
export { JsonMachine } from './runtime/in-memory/json-machine.ts'
export { isRaftError, RAFT_ERROR_CODES, RaftError } from './base/errors.ts'
export type { LeaderAddress, RaftErrorCode } from './base/errors.ts'
export type { Clock, Timer } from './base/clock.ts'
export type { Logger } from './base/log.ts'
export type { Random } from './base/random.ts'
export type { RaftStats, ReadOptions } from './runtime/raft.ts'
export type { AddVoterOptions } from './runtime/membership/staging.ts'
export { forkCluster, historyOf, type ForkOptions } from './runtime/recovery/fork.ts'
export type { Leadership } from './runtime/leadership/leadership-changes.ts'
export { OBSERVATIONS_MAX, type ObservationStream } from './runtime/observability/observations.ts'
export type {
  Observation,
  ObservationFilter,
  ObservationType,
  ObserveOptions,
  StagingPhase,
  TransferPhase,
} from './runtime/observability/observations.ts'
export { COUNTERS, GAUGES, TIMINGS } from './runtime/observability/metrics.ts'
export type {
  CounterName,
  GaugeName,
  MetricsSink,
  TimingName,
} from './runtime/observability/metrics.ts'
export type { ReloadableConfig } from './runtime/reloadable-config.ts'
export type { RestoreOptions } from './runtime/recovery/restore.ts'
export type { Stores } from './runtime/stored-state.ts'
export type { MemberProgress } from './runtime/leadership/succession.ts'
export type {
  MembershipChange,
  MembershipOptions,
} from './runtime/membership/membership-changes.ts'
export { resolveRaftOptions } from './runtime/options.ts'
export type { OpenComponents, RaftComponents } from './runtime/options.ts'
export type { RaftOptions, ResolvedRaftOptions } from './runtime/options.ts'
export type { CallOptions } from './runtime/log/pending-calls.ts'
export type { Applied } from './runtime/log/proposals.ts'
export type {
  CommittedEntry,
  Configuration,
  Line,
  Server,
  ServerId,
  SnapshotOffer,
  SnapshotTransfer,
  StateMachine,
  Transport,
  TransportHandler,
} from './runtime/interfaces.ts'
export {
  CODEC_VERSION,
  decodeMessages,
  decodeTransferHeader,
  encodeMessages,
  encodeTransferHeader,
} from './runtime/wire/codec.ts'
export { MemoryNetwork } from './runtime/in-memory/memory-transport.ts'
export { SimulatedClock } from './runtime/in-memory/simulated-clock.ts'
export { FileLogStore } from './storage/file-log-store.ts'
export type { FileLogStoreOptions } from './storage/file-log-store.ts'
export { LevelLogStore } from './storage/level-log-store.ts'
export { FileSnapshotStore } from './storage/file-snapshot-store.ts'
export { MemoryLogStore } from './storage/memory-log-store.ts'
export { MemorySnapshotStore } from './storage/memory-snapshot-store.ts'
export type {
  AppendBatch,
  LogContents,
  LogStore,
  PartialSink,
  SnapshotIdentity,
  SnapshotPin,
  SnapshotSink,
  SnapshotStore,
  StoredSnapshot,
} from './storage/interfaces.ts'
export { TcpTransport } from './transport/tcp-transport.ts'
export type { TcpTransportComponents, TcpTransportOptions } from './transport/tcp-transport.ts'
export type { TlsSettings } from './transport/tcp-tls.ts'
export type { Message } from './core/message.ts'
export type { Entry, EntryId, HardState, Index } from './core/log/entry.ts'
export type { SnapshotMetadata, Term } from './core/log/entry.ts'
export type { Role } from './core/ready.ts'
