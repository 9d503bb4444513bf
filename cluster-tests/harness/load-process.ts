/** Starts and stops the load generator (`load-client.ts`) as a child process. */
import { spawn } from 'node:child_process'
import { join } from 'node:path'
import { ROOT } from '../../scripts/daemon-process.ts'
import type { LoadOptions, LoadReport } from './load.ts'

/** A running load generator. */
export interface LoadProcess {
  /** Resolves once the clients are sending requests. */
  readonly started: Promise<unknown>
  /** Stops the clients and returns their report once the last requests have finished. */
  stop(): Promise<LoadReport>
}

/** The target of the requests, and how they are sent. */
interface LoadTarget {
  /** Command prefix that runs the clients in the right namespace. */
  readonly wrapper: readonly string[]
  readonly host: string
  readonly port: number
  readonly options?: LoadOptions
}

export function startLoad({ wrapper, host, port, options = {} }: LoadTarget): LoadProcess {
  const script = join(ROOT, 'cluster-tests/harness/load-client.ts')
  const argv = [...wrapper, process.execPath, script, host, String(port), JSON.stringify(options)]
  const child = spawn(argv[0] ?? '', argv.slice(1), { stdio: ['ignore', 'pipe', 'inherit'] })
  let text = ''
  child.stdout.on('data', (chunk: Buffer) => (text += chunk.toString()))
  const exited = new Promise((resolve) => child.once('close', resolve))
  // The process installs its signal handler before it prints the first line.
  const firstOutput = new Promise((resolve) => child.stdout.once('data', resolve))
  const started = (async () => {
    await Promise.race([firstOutput, exited])
    if (text === '')
      throw new Error(`load generator for ${host}:${port} exited before sending a request`)
  })()
  // Prevent an unhandled rejection. A caller that does not await `started` gets the error from
  // `stop`.
  started.catch(() => {})
  return {
    started,
    async stop() {
      await started
      child.kill('SIGTERM')
      await exited
      return JSON.parse(text.slice(text.indexOf('\n') + 1)) as LoadReport
    },
  }
}
