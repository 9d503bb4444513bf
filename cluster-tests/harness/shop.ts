/**
 * A Compose project with a database, a migration, an app, a config and a secret, all of which change
 * with each version. The containers log their steps to a directory of the host, and the test can
 * hold each of them before it becomes healthy or completes.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { SKEIN, api, skeinOk, until } from '../../scripts/daemon-process.ts'
import type { CommandResult, Daemon } from '../../scripts/daemon-process.ts'
import type { Problem } from '../../src/api/problems/problem.ts'
import type { DeploymentJson, StackHistoryJson } from '../../src/api/stacks/deployment-json.ts'
import { IMAGE, type TestSwarm } from './swarm.ts'

export const SHOP_NEEDS = ['root', 'mounts', 'busybox'] as const

const CLIENT_TIMEOUT_MS = 180_000
const SERVE = 'touch /dev/ready; sleep 10000 & wait'

export type ShopService = 'db' | 'migrate' | 'app'

export interface Client {
  readonly result: Promise<CommandResult>
  kill(signal: NodeJS.Signals): Promise<CommandResult>
}

/** Starts a command that the test can kill. */
export function startClient({ socket }: Daemon, ...args: readonly string[]): Client {
  const child = spawn(SKEIN, args, {
    env: { ...process.env, SKEIN_HOST: `unix://${socket}` },
    stdio: ['ignore', 'pipe', 'pipe'],
    timeout: CLIENT_TIMEOUT_MS,
  })
  const result = Promise.all([text(child.stdout), text(child.stderr), once(child, 'close')]).then(
    ([stdout, stderr]) => ({ code: child.exitCode ?? 128, stdout, stderr }),
  )
  const kill = (signal: NodeJS.Signals): Promise<CommandResult> => {
    child.kill(signal)
    return result
  }
  return { result, kill }
}

/** Starts three managers and a worker that runs all tasks, so that any manager may be killed. */
export async function startShopSwarm(swarm: TestSwarm): Promise<void> {
  await swarm.start()
  await swarm.form(3)
  await swarm.tolerateSlowStarts()
  for (const name of ['n1', 'n2', 'n3'])
    await skeinOk(swarm.node(0), 'node', 'update', '--availability', 'drain', name)
  await swarm.loadImage()
}

/** The log of a deployment in which each step ran once, to its end and with the right files. */
export function stepsOf(version: number): string[] {
  const steps = ['db begins', 'db ends', 'migrate begins', 'migrate ends', 'app begins', 'app ends']
  return steps.map((step) => `${step} ${version}`)
}

export class Shop {
  readonly name: string
  readonly #directory: string
  readonly #shared: string

  constructor(swarm: TestSwarm, name: string) {
    this.name = name
    this.#directory = join(swarm.directory, name)
    this.#shared = join(this.#directory, 'shared')
    mkdirSync(this.#shared, { recursive: true })
    this.clearLog()
  }

  deploy(daemon: Daemon, version: number, ...flags: readonly string[]): Client {
    return startClient(daemon, 'deploy', '-c', this.write(version), ...flags)
  }

  /** Writes a checkout of this version, and returns the path of its Compose file. */
  write(version: number, { isBuilt = false } = {}): string {
    const source = isBuilt ? { build: '.' } : { image: IMAGE }
    const inImage = isBuilt ? ['/version'] : []
    const server = {
      healthcheck: { test: 'test -e /dev/ready', start_period: '10m', start_interval: '200ms' },
      deploy: { update_config: { monitor: '100ms' } },
    }
    const services = {
      db: { ...this.#service('db', version, []), image: IMAGE, ...server },
      migrate: {
        ...this.#service('migrate', version, inImage),
        ...source,
        depends_on: { db: { condition: 'service_healthy' } },
      },
      app: {
        ...this.#service('app', version, ['/settings', '/run/secrets/password', ...inImage]),
        ...source,
        ...server,
        depends_on: { migrate: { condition: 'service_completed_successfully' } },
        configs: ['settings'],
        secrets: ['password'],
      },
    }
    const [configs, secrets] = [
      { settings: { file: 'version' } },
      { password: { file: 'version' } },
    ]
    const folder = join(this.#directory, `v${version}`)
    const file = join(folder, 'compose.yml')
    mkdirSync(folder, { recursive: true })
    writeFileSync(join(folder, 'version'), String(version))
    writeFileSync(join(folder, 'Dockerfile'), `FROM ${IMAGE}\nCOPY version /version\n`)
    writeFileSync(file, JSON.stringify({ name: this.name, services, configs, secrets }))
    return file
  }

  /** Keeps a service of this version from finishing its start. Returns a function that ends that. */
  hold(service: ShopService, version: number): () => void {
    const path = join(this.#shared, `${service}-${version}`)
    writeFileSync(path, '')
    return () => rmSync(path)
  }

  log(): string[] {
    return readFileSync(join(this.#shared, 'log'), 'utf8').split('\n').slice(0, -1)
  }

  clearLog(): void {
    writeFileSync(join(this.#shared, 'log'), '')
  }

  async untilLogged(line: string): Promise<void> {
    await until(`"${line}" in the log`, () => {
      if (this.log().includes(line)) return Promise.resolve(true)
      throw new Error(this.log().join(', '))
    })
  }

  /** Newest first. */
  async history({ socket }: Daemon): Promise<readonly DeploymentJson[]> {
    const history = await api(socket, 'GET', `/skein/stacks/${this.name}/deployments`)
    return (history as StackHistoryJson).Deployments
  }

  /** Waits until the newest deployment has this number and one of these states, if any are given. */
  untilDeployment(
    daemon: Daemon,
    number: number,
    ...states: readonly DeploymentJson['State'][]
  ): Promise<DeploymentJson> {
    return until(`deployment ${number} ${states.join(' or ')}`, async () => {
      const [newest] = await this.history(daemon)
      if (newest?.Number === number && (states.length === 0 || states.includes(newest.State)))
        return newest
      throw new Error(JSON.stringify({ newest, log: this.log() }))
    })
  }

  /** Returns the kinds of the problems of the stack and its services. */
  async problems({ socket }: Daemon): Promise<string[]> {
    const status = (await api(socket, 'GET', '/skein/status')) as { Problems: readonly Problem[] }
    return status.Problems.filter(({ Subject }) => Subject.startsWith(this.name)).map(
      ({ Kind }) => Kind,
    )
  }

  /** Each of `files` must hold the service's version, or the log says what it holds instead. */
  #service(name: ShopService, version: number, files: readonly string[]): object {
    const script = [
      'trap exit TERM',
      `echo ${name} begins ${version} >>/shared/log`,
      ...files.map((file) => {
        return `grep -qx ${version} ${file} || echo ${name} ${version} has ${file} $$(cat ${file}) >>/shared/log`
      }),
      `while [ -e /shared/${name}-${version} ]; do sleep 0.1; done`,
      `echo ${name} ends ${version} >>/shared/log`,
      ...(name === 'migrate' ? [] : [SERVE]),
    ]
    return {
      command: ['sh', '-c', script.join('\n')],
      network_mode: 'none',
      volumes: [`${this.#shared}:/shared`],
    }
  }
}
