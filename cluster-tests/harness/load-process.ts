/** Clients in a process of their own, as tests start them. */
import { spawn } from 'node:child_process'
import { join } from 'node:path'
import { ROOT } from '../../scripts/daemon-process.ts'
import type { LoadOptions, LoadReport } from './load.ts'

/** Clients that ask. */
export interface LoadProcess {
  /** Resolves when they ask. */
  readonly begun: Promise<unknown>
  /** Resolves with what they went through when their last requests have ended. */
  stop(): Promise<LoadReport>
}

/** The target of the requests, and how they are sent. */
interface LoadTarget {
  /** Words before the command; they put it where clients are. */
  readonly wrapper: readonly string[]
  readonly host: string
  readonly port: number
  readonly options?: LoadOptions
}

/** Starts clients. */
export function startLoad({ wrapper, host, port, options = {} }: LoadTarget): LoadProcess {
  const script = join(ROOT, 'cluster-tests/harness/load-client.ts')
  const argv = [...wrapper, process.execPath, script, host, String(port), JSON.stringify(options)]
  const child = spawn(argv[0] ?? '', argv.slice(1), { stdio: ['ignore', 'pipe', 'inherit'] })
  let text = ''
  child.stdout.on('data', (chunk: Buffer) => (text += chunk.toString()))
  const ended = new Promise((done) => child.once('close', done))
  // After the first line the process handles signals.
  const spoken = new Promise((done) => child.stdout.once('data', done))
  const begun = (async () => {
    await Promise.race([spoken, ended])
    if (text === '') throw new Error(`clients of ${host}:${port} ended before they asked`)
  })()
  // Who does not wait for it hears of it from `stop`.
  begun.catch(() => {})
  return {
    begun,
    async stop() {
      await begun
      child.kill('SIGTERM')
      await ended
      return JSON.parse(text.slice(text.indexOf('\n') + 1)) as LoadReport
    },
  }
}
