/**
 * Passes changes of the host's resolv.conf on to running tasks and containers. The file is polled,
 * because it is often a link into a directory that does not exist yet, which inotify cannot watch.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { allFinished } from '../base/all-finished.ts'
import type { BaseComponents } from '../base/components.ts'
import { catching, errorText, ignoreErrno, systemErrorCode } from '../base/errors.ts'
import { listDirectory } from '../base/json-file.ts'
import { RetryLoop } from '../base/retry-loop.ts'
import { failureOf, type LimitationReporter } from '../store/tables/node-limitations.ts'
import { RESOLVER_FILE, refreshResolverFile } from './shared/resolver-file.ts'

const POLL_INTERVAL = { backoffMinMs: 10_000, backoffMaxMs: 10_000 }

/** The second pass covers tasks that were starting, and those that inherit from another one. */
const PASSES = 2

/** Watches until the result is disposed of. */
export function watchResolverFile(
  components: BaseComponents & { readonly limitations: LimitationReporter },
  dataDirectory: string,
  path = RESOLVER_FILE,
): AsyncDisposable {
  let seen = { text: '', passes: 0 }
  const poll = async (): Promise<void> => {
    const text = catching(() => readFileSync(path, 'utf8'), ignoreErrno('ENOENT', 'EACCES')) ?? ''
    if (text !== seen.text) seen = { text, passes: 0 }
    if (seen.passes === PASSES) return
    await allFinished(['tasks', 'containers'].map((name) => refreshAll(join(dataDirectory, name))))
    seen.passes += 1
  }
  const attempt = async (): Promise<void> => {
    const causes: string[] = []
    await poll().catch((error: unknown) => causes.push(systemErrorCode(error) ?? errorText(error)))
    const effect = 'cannot update the name servers of tasks'
    components.limitations.set('name servers', failureOf(causes, { effect }))
  }
  const loop = new RetryLoop(components, POLL_INTERVAL, { isNeeded: () => true, attempt })
  loop.failed()
  return {
    async [Symbol.asyncDispose]() {
      loop.stop()
      await loop.settled()
    },
  }
}

async function refreshAll(parent: string): Promise<void> {
  const names = await listDirectory(parent)
  // A task may be removed in the meantime.
  const refresh = (name: string): Promise<void> =>
    refreshResolverFile(join(parent, name)).catch(ignoreErrno('ENOENT'))
  await allFinished(names.map(refresh))
}
