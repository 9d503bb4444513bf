/**
 * PostgreSQL as the service `db` of a test swarm, and a client for it. The container runs this
 * machine's PostgreSQL, with the entrypoint of the example image.
 */
import { spawn } from 'node:child_process'
import { globSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { ROOT, run, until } from '../../scripts/daemon-process.ts'
import { IMAGE } from './swarm.ts'

export const [PSQL = ''] = globSync('/usr/lib/postgresql/*/bin/psql')
const hasServer = globSync('/usr/lib/postgresql/*/bin/initdb').length > 0
export const missingPostgres = hasServer
  ? undefined
  : { need: 'PostgreSQL', reason: 'apt install postgresql' }

export const SUBNET = 199
export const PASSWORD = 'password-of-the-database'
const PORT = 15_432
export const TIMEOUT_MS = 90_000
const RECONNECT_MS = 50

/** Returns the arguments for `env` that run psql against a host, optionally through a wrapper. */
export function psqlCommand(host: string, wrapper: readonly string[] = []): readonly string[] {
  // A server that loses power does not close its connections.
  const timeouts = 'connect_timeout=2&keepalives_idle=1&keepalives_interval=1&tcp_user_timeout=5000'
  const server = `postgresql://postgres:${PASSWORD}@${host}:${PORT}?${timeouts}`
  return [...wrapper, PSQL, '-qAtX', '-v', 'ON_ERROR_STOP=1', server]
}

/** By default, clients connect through the third node, which is never drained. */
const THROUGH_THIRD_NODE = psqlCommand(`127.${SUBNET}.0.3`)

export async function sql(statement: string, psql = THROUGH_THIRD_NODE): Promise<string> {
  const { code, stdout, stderr } = await run('env', [...psql, '-c', statement])
  if (code !== 0) throw new Error(stderr)
  return stdout
}

/** Inserts one new number after another, each in its own transaction. */
export class Client implements AsyncDisposable {
  readonly acknowledged: number[] = []
  /** The longest time between two acknowledgements. */
  longestGapMs = 0
  #lastMs = performance.now()
  #next = 1
  #isStopped = false
  readonly #command: readonly string[]
  readonly #done: Promise<void>

  constructor(psql = THROUGH_THIRD_NODE) {
    this.#command = psql
    this.#done = this.#reconnect()
  }

  async untilMoreRows(): Promise<void> {
    const count = this.acknowledged.length + 200
    await until('more rows', () => Promise.resolve(this.acknowledged.length > count), TIMEOUT_MS)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isStopped = true
    await this.#done
  }

  async #reconnect(): Promise<void> {
    while (!this.#isStopped) {
      await this.#insertUntilDisconnected()
      await sleep(RECONNECT_MS)
    }
  }

  async #insertUntilDisconnected(): Promise<void> {
    const psql = spawn('env', this.#command, { stdio: ['pipe', 'pipe', 'ignore'] })
    // The pipe breaks when psql loses its connection and exits, which also ends its output.
    psql.stdin.on('error', () => psql.kill())
    const insert = (): unknown =>
      psql.stdin.write(`insert into numbers values (${this.#next++}) returning n;\n`)
    insert()
    for await (const line of createInterface({ input: psql.stdout })) {
      this.acknowledged.push(Number(line))
      this.longestGapMs = Math.max(this.longestGapMs, performance.now() - this.#lastMs)
      this.#lastMs = performance.now()
      if (this.#isStopped) psql.stdin.end()
      else insert()
    }
  }
}

/** Returns the flags that give a container this machine's programs. */
export function hostMounts(): string[] {
  const entrypoint = join(ROOT, 'examples/debian-images/postgres/docker-entrypoint.sh')
  const hostFiles = ['/usr', '/lib', ...globSync('/lib64'), '/etc/passwd', '/etc/group']
  const binds = [
    ...hostFiles.map((path) => `src=${path},dst=${path}`),
    `src=${entrypoint},dst=/start`,
  ]
  return binds.flatMap((bind) => ['--mount', `type=bind,readonly,${bind}`])
}

const MOVING = ['--label', 'skein.volumes=move', '--env', `POSTGRES_PASSWORD=${PASSWORD}`]

export function serviceFlags(flags: readonly string[] = MOVING): string[] {
  return [
    ...['--name', 'db', ...flags, '--mount', 'src=db,dst=/data'],
    ...hostMounts(),
    ...['--env', 'PGDATA=/data/pgdata'],
    ...['--publish', `${PORT}:5432`, '--stop-signal', 'SIGINT', '--stop-grace-period', '60s'],
    ...['--constraint', 'node.hostname!=n3', IMAGE, '/usr/bin/dash', '/start', 'postgres'],
    ...['-c', 'unix_socket_directories='],
  ]
}
