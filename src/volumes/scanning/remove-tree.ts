/** Deletes trees that may have hundreds of thousands of files. */
import { randomUUID } from 'node:crypto'
import { existsSync } from 'node:fs'
import { rename } from 'node:fs/promises'
import { runTool } from '../../host/run-command.ts'

const TIMEOUT_MS = 60 * 60_000

/**
 * Deletes `path` if it exists. Node's `rm` would queue a call for all files together, and the Raft
 * log would wait behind them in the thread pool. @throws RUNTIME_FAILED
 */
export async function removeTree(path: string): Promise<void> {
  if (!existsSync(path)) return
  // The child may outlive this daemon, and must not delete what the next one creates at `path`.
  const renamed = `${path}.${randomUUID()}`
  await rename(path, renamed)
  await runTool(['rm', '-rf', '--', renamed], { timeoutMs: TIMEOUT_MS })
}
