/**
 * `LogStore` conformance tests for on-disk stores: only one process can use a log at a time, and
 * acknowledged writes survive that process.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import process from 'node:process'
import { createInterface } from 'node:readline'
import type { ExecutionContext, TestFn } from 'ava'
import { isRaftError } from '../../base/errors.ts'
import { entriesFrom } from './store-conformance.ts'
import type { LogStore } from '../interfaces.ts'

const writer = new URL('crash-writer.ts', import.meta.url).pathname

/** Opens and closes the store. Returns 'opened' or the error code. */
async function tryOpen(store: LogStore): Promise<string> {
  try {
    await store.open()
    return 'opened'
  } catch (error) {
    if (isRaftError(error)) return error.code
    throw error
  } finally {
    await store.close()
  }
}

/**
 * Registers tests for processes that compete for a log or are killed while writing it. `kind` is
 * passed to `crash-writer.ts` and must match the store that `factories.store` creates.
 */
export function logLockConformance(
  test: TestFn,
  kind: 'level' | 'file',
  factories: {
    readonly location: (t: ExecutionContext) => Promise<string>
    readonly store: (location: string) => LogStore
  },
): void {
  test(`${kind}: an open log cannot be opened by anyone else until it is closed`, async (t) => {
    const location = await factories.location(t)
    const first = factories.store(location)
    await first.open()
    t.is(await tryOpen(factories.store(location)), 'FAILED_PRECONDITION')
    await first.append({ entries: entriesFrom(1, 3, 1) })
    const competitor = spawn(process.execPath, [writer, location, 'read', kind], {
      stdio: ['ignore', 'pipe', 'inherit'],
    })
    t.is(String((await once(competitor.stdout, 'data'))[0]).trim(), 'FAILED_PRECONDITION')
    await first.close()
    t.is(await tryOpen(factories.store(location)), 'opened')
  })

  test(`${kind}: SIGKILL in the middle of writing frees the log and loses nothing`, async (t) => {
    const location = await factories.location(t)
    for (const writes of [40, 77, 114]) {
      const child = spawn(process.execPath, [writer, location, 'write', kind], {
        stdio: ['ignore', 'pipe', 'inherit'],
      })
      t.teardown(() => child.kill('SIGKILL'))
      const exited = once(child, 'exit')
      let acknowledged = 0
      let seen = 0
      for await (const line of createInterface({ input: child.stdout })) {
        acknowledged = Number(line)
        seen += 1
        if (seen === 1) t.is(await tryOpen(factories.store(location)), 'FAILED_PRECONDITION')
        if (seen === writes) child.kill('SIGKILL')
      }
      await exited
      const store = factories.store(location)
      const { lastIndex, hardState } = await store.open()
      t.true(
        lastIndex >= acknowledged,
        `${acknowledged} entries were acknowledged, ${lastIndex} were found`,
      )
      const entries = await store.read(1, lastIndex + 1)
      t.true(entries.every(({ data, index }) => data[0] === index % 256))
      t.is(hardState.commit, lastIndex)
      await store.close()
    }
  })
}
