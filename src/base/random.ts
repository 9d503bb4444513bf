// Re-exported from raft-ts, which must not import from Skein.
export * from '../raft/base/random.ts'
