/** Sends DNS queries from a container's namespace, and runs a name server for them to reach. */
import { spawn, type ChildProcessWithoutNullStreams } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { run, until } from '../../scripts/daemon-process.ts'

const PROGRAM = [process.execPath, join(import.meta.dirname, 'dns-program.ts')]

/** The records of each query, or its response code if that is an error. */
export type Answers = Record<string, readonly string[] | string>

/** Queries 127.0.0.11 in the network namespace of a process. A query is `NAME [TYPE [tcp]]`. */
export async function queryFrom(pid: string, queries: readonly string[]): Promise<Answers> {
  const inside = ['nsenter', `--target=${pid}`, '--net', ...PROGRAM, 'query', '127.0.0.11']
  const { code, stdout, stderr } = await run('timeout', ['20', ...inside, ...queries])
  if (code !== 0) throw new Error(`no answer to ${queries.join(', ')}: ${stderr}`)
  return JSON.parse(stdout) as Answers
}

/** Starts a UDP name server that resolves `names` to 192.0.2.1. `prefix` enters a namespace. */
export async function startNameServer(
  prefix: readonly string[],
  address: string,
  names: readonly string[],
): Promise<AsyncDisposable> {
  const [file = '', ...args] = [...prefix, ...PROGRAM, 'serve', address, ...names]
  const server = spawn(file, args, { stdio: ['pipe', 'pipe', 'inherit'] })
  const exited = once(server, 'exit')
  await Promise.race([once(server.stdout, 'data'), exited])
  if (server.exitCode !== null) throw new Error(`the name server at ${address} failed to start`)
  return {
    async [Symbol.asyncDispose]() {
      server.stdin.end()
      await exited
    },
  }
}

/** Keeps resolving a name from one UDP socket in the network namespace of a process. */
export class NameWatch implements Disposable {
  readonly #client: ChildProcessWithoutNullStreams
  /** A `.` for each answer so far, and an `x` for each query without one. */
  results = ''

  constructor(pid: string, { server, name }: { readonly server: string; readonly name: string }) {
    this.#client = spawn('nsenter', [`--target=${pid}`, '--net', ...PROGRAM, 'watch', server, name])
    this.#client.stdout.on('data', (bytes: Buffer) => (this.results += bytes.toString()))
  }

  async untilAnswered(): Promise<void> {
    const before = this.results.length
    await until('more answers', () => Promise.resolve(this.results.includes('...', before)))
  }

  [Symbol.dispose](): void {
    this.#client.stdin.end()
  }
}
