/** Entry point for tests: in-process clusters on a simulated clock. */
export { MemoryNetwork } from './runtime/in-memory/memory-transport.ts'
export { SimulatedClock } from './runtime/in-memory/simulated-clock.ts'
export { MemoryLogStore } from './storage/memory-log-store.ts'
export { MemorySnapshotStore } from './storage/memory-snapshot-store.ts'
export { seededRandom } from './base/random.ts'
