/** Entry point for custom stores: the interfaces, and the conformance suites they must pass. */
export {
  logStoreConformance,
  snapshotStoreConformance,
} from './storage/conformance/store-conformance.ts'
export type { StoragePlace } from './storage/storage-place.ts'
export type * from './storage/interfaces.ts'
export type { Entry, HardState, SnapshotMetadata } from './core/log/entry.ts'
export { FileLogStore } from './storage/file-log-store.ts'
export { FileSnapshotStore } from './storage/file-snapshot-store.ts'
export { LevelLogStore } from './storage/level-log-store.ts'
