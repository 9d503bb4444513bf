/**
 * Preloaded into each daemon of the leak test with `node --import`. On SIGUSR2 it collects garbage
 * and writes the memory usage to the file named by `SKEIN_LEAK_REPORT`.
 *
 * It also keeps the Raft log short, so that the log is as full after the first rounds as after the
 * last. With the default limits it would grow for hours.
 */
import { renameSync, writeFileSync } from 'node:fs'
import { getHeapSpaceStatistics } from 'node:v8'
import { Raft } from '../../../src/raft/runtime/raft.ts'

export interface MemoryReport {
  readonly objectBytes: number
  readonly bufferBytes: number
  readonly residentBytes: number
}

/** V8 heap spaces that keep growing while functions are compiled or optimised. */
const CODE_SPACES = /code|trusted/

const SHORT_LOG = { snapshotThreshold: 100, trailingEntries: 50 }

const { SKEIN_LEAK_REPORT: path } = process.env
const open = Raft.open.bind(Raft)
Raft.open = (components, options) => open(components, { ...options, ...SHORT_LOG })

if (path !== undefined) {
  process.on('SIGUSR2', () => {
    // Collect twice: the second collection waits until the first has released the memory of
    // buffers.
    globalThis.gc?.()
    globalThis.gc?.()
    const { arrayBuffers, rss } = process.memoryUsage()
    const spaces = getHeapSpaceStatistics().filter(
      ({ space_name: name }) => !CODE_SPACES.test(name),
    )
    const objectBytes = spaces.reduce((sum, space) => sum + space.space_used_size, 0)
    const report: MemoryReport = { objectBytes, bufferBytes: arrayBuffers, residentBytes: rss }
    writeFileSync(`${path}.new`, JSON.stringify(report))
    renameSync(`${path}.new`, path)
  })
}
