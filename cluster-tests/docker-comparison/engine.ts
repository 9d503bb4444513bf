/** The interface through which a scenario drives Skein or dockerd and records what it observes. */
import { join } from 'node:path'
import { run, until, type CommandResult } from '../../scripts/daemon-process.ts'
import { send } from '../../src/api/testing/client.ts'
import { SYSTEM_PATH } from '../../src/base/testing/system-path.ts'
import type { Machine } from './machine.ts'

export type EngineName = 'skein' | 'dockerd'

/** The results of a scenario by label, in the order in which they were recorded. */
export type Results = Record<string, unknown>

interface EngineSettings {
  readonly name: EngineName
  readonly socket: string
  readonly directory: string
  readonly machine: Machine
}

export interface ApiResult {
  readonly status: number
  /** Parsed if it is JSON. */
  readonly body: unknown
}

/** Values that differ from run to run, and their placeholders. */
const MASKS: readonly (readonly [RegExp, string])[] = [
  [/\b[0-9a-f]{64}\b/g, '<id>'],
  [/\b[0-9a-z]{25}\b/g, '<swarm id>'],
  [/\b[0-9a-f]{12}\b/g, '<short id>'],
  [/\b2\d{3}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)/g, '<time>'],
]

/** The newest API version that both engines support. */
const API_VERSION = '1.41'

export class Engine {
  readonly name: EngineName
  readonly socket: string
  /** A temporary directory for the scenario's files. It is masked in results. */
  readonly directory: string
  readonly machine: Machine
  #results: Results = {}

  constructor({ name, socket, directory, machine }: EngineSettings) {
    this.name = name
    this.socket = socket
    this.directory = directory
    this.machine = machine
  }

  /** The variables that point a client at this engine. */
  get environment(): Readonly<Record<string, string>> {
    const host = `unix://${this.socket}`
    return { DOCKER_HOST: host, SKEIN_HOST: host, DOCKER_CONFIG: join(this.directory, 'client') }
  }

  /** Runs the docker CLI. */
  docker(...args: readonly string[]): Promise<CommandResult> {
    return run('docker', args, { env: this.environment })
  }

  /** Runs the docker CLI and returns its trimmed output. Throws if it fails. */
  async ok(...args: readonly string[]): Promise<string> {
    const { code, stdout, stderr } = await this.docker(...args)
    if (code !== 0)
      throw new Error(`${this.name}: docker ${args.join(' ')}: exit ${code}\n${stdout}${stderr}`)
    return stdout.trim()
  }

  /** Runs a shell script on the engine's machine, where `docker` talks to this engine. */
  shell(script: string): Promise<CommandResult> {
    const [file = '', ...prefix] = this.machine.prefix
    const env = { ...this.environment, PATH: SYSTEM_PATH }
    return run(file, [...prefix, `--wdns=${this.directory}`, 'sh', '-c', script], { env })
  }

  /** Sends an API request. A path without a version gets one that both engines support. */
  async request(method: string, path: string, body?: object): Promise<ApiResult> {
    const versioned = path.startsWith('/v1.') ? path : `/v${API_VERSION}${path}`
    const { status, text } = await send(this.socket, {
      method,
      path: versioned,
      ...(body !== undefined && { body, headers: { 'content-type': 'application/json' } }),
    })
    return { status, body: parseIfJson(text) }
  }

  /** Runs the docker CLI and records its exit code and output under the label `docker ARGS…`. */
  async check(...args: readonly string[]): Promise<CommandResult> {
    return this.record(`docker ${args.join(' ')}`, await this.docker(...args))
  }

  /** Sends an API request and records its status and body under the label `METHOD PATH [BODY]`. */
  async checkRequest(method: string, path: string, body?: object): Promise<ApiResult> {
    const label = [method, path, ...(body === undefined ? [] : [JSON.stringify(body)])].join(' ')
    return this.record(label, await this.request(method, path, body))
  }

  /** Records a JSON value for comparison. A repeated label gets the suffix ` #2`, ` #3` and so on. */
  record<T>(label: string, value: T): T {
    const base = this.#mask(label)
    let unique = base
    for (let count = 2; unique in this.#results; count += 1) unique = `${base} #${count}`
    this.#results[unique] = JSON.parse(JSON.stringify(value ?? null), (_, part: unknown) =>
      typeof part === 'string' ? this.#mask(part) : part,
    )
    return value
  }

  /** Returns the results recorded since the last call. */
  takeResults(): Results {
    const results = this.#results
    this.#results = {}
    return results
  }

  /** Removes the services, containers, networks and volumes that a scenario left behind. */
  async removeAll(): Promise<void> {
    await until(`${this.name} to remove the scenario's objects`, async () => {
      const paths = await this.#objectPaths()
      for (const path of paths) await this.request('DELETE', path)
      return paths.length === 0
    })
  }

  async #objectPaths(): Promise<string[]> {
    const list = async (path: string): Promise<readonly Record<string, string>[]> => {
      const { status, body } = await this.request('GET', path)
      // Services, secrets and configs cannot be listed outside a swarm.
      if (status === 503) return []
      if (status !== 200) throw new Error(`GET ${path}: ${status} ${JSON.stringify(body)}`)
      const { Volumes } = body as { Volumes?: unknown }
      return (Array.isArray(body) ? body : (Volumes ?? [])) as Record<string, string>[]
    }
    const builtIn = ['bridge', 'host', 'none', 'ingress', 'docker_gwbridge']
    const networks = (await list('/networks')).filter(({ Name = '' }) => !builtIn.includes(Name))
    return [
      ...(await list('/services')).map(({ ID }) => `/services/${ID}`),
      ...(await list('/containers/json?all=1')).map(({ Id }) => `/containers/${Id}?force=1`),
      ...(await list('/secrets')).map(({ ID }) => `/secrets/${ID}`),
      ...(await list('/configs')).map(({ ID }) => `/configs/${ID}`),
      ...networks.map(({ Id }) => `/networks/${Id}`),
      ...(await list('/volumes')).map(({ Name }) => `/volumes/${Name}`),
    ]
  }

  #mask(value: string): string {
    return MASKS.reduce(
      (masked, [pattern, placeholder]) => masked.replaceAll(pattern, placeholder),
      value.replaceAll(this.directory, '<dir>'),
    )
  }
}

function parseIfJson(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch {
    return text
  }
}
