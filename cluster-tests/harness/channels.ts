/** A publisher of bundles, and a web server for its channels that can misbehave. */
import { once } from 'node:events'
import { cpSync, existsSync, readFileSync, writeFileSync } from 'node:fs'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { api, until, type Daemon } from '../../scripts/daemon-process.ts'
import { makeDemoImage } from '../../scripts/make-image.ts'
import type { ServiceJson } from '../../src/api/services/service-json.ts'
import { manager, runInProcess } from '../../src/cli/testing/skein.ts'
import type { ChannelJson } from '../../src/features/bundles/api-types.ts'

/** A broken connection loses what the client had received but not read. */
export const BUFFERED_BYTES_MAX = 128 * 1024

export interface ServedFile {
  readonly path: string
  readonly authorization: string | undefined
  readonly offset: number
  readonly sentBytes: number
}

export class ChannelServer implements Disposable {
  /** The responses with a bundle's bytes. */
  readonly served: ServedFile[] = []
  /** The next response with a bundle ends after this many bytes, and the server then goes down. */
  cutAfterBytes: number | undefined
  isDown = false
  indexReads = 0
  readonly #directory: string
  readonly #server = createServer((request, response) => this.#serve(request, response))

  constructor(directory: string) {
    this.#directory = directory
  }

  get origin(): string {
    const { address, port } = this.#server.address() as AddressInfo
    return `http://${address}:${port}`
  }

  async start(address = '127.0.0.1', port = 0): Promise<this> {
    await once(this.#server.listen(port, address), 'listening')
    return this
  }

  /** Returns the number of bytes of bundles that were served since the last call. */
  takeBytes(): number {
    return this.served.splice(0).reduce((sum, { sentBytes }) => sum + sentBytes, 0)
  }

  [Symbol.dispose](): void {
    this.#server.close().closeAllConnections()
  }

  #serve({ url: path = '', headers }: IncomingMessage, response: ServerResponse): unknown {
    const file = join(this.#directory, path)
    if (this.isDown) return response.destroy()
    if (!existsSync(file)) return response.writeHead(404).end()
    const bytes = readFileSync(file)
    if (path.endsWith('.json')) {
      this.indexReads++
      return response.end(bytes)
    }
    const offset = Number(/^bytes=(\d+)-$/.exec(headers.range ?? '')?.[1] ?? 0)
    const range = { 'Content-Range': `bytes ${offset}-${bytes.length - 1}/${bytes.length}` }
    const length = { 'Content-Length': bytes.length - offset }
    response.writeHead(offset > 0 ? 206 : 200, { ...length, ...(offset > 0 && range) })
    const sent = bytes.subarray(offset, offset + (this.cutAfterBytes ?? Infinity))
    this.served.push({ path, authorization: headers.authorization, offset, sentBytes: sent.length })
    if (this.cutAfterBytes === undefined) return response.end(sent)
    this.cutAfterBytes = undefined
    this.isDown = true
    return response.write(sent, () => response.socket?.end())
  }
}

type Target = Pick<Daemon, 'socket'>

/** Runs commands in this process. In a command line, `@name` is a file in the directory. */
export class Office {
  readonly #directory: string
  readonly #builder: Target

  /** `builder` is the daemon on which bundles are created. */
  constructor(directory: string, builder: Target) {
    this.#directory = directory
    this.#builder = builder
  }

  path(name: string): string {
    return join(this.#directory, name)
  }

  write(name: string, content: string): void {
    writeFileSync(this.path(name), content)
  }

  /** Creates the signing keys and `root.json`. */
  async createKeys(): Promise<void> {
    const fixture = await manager()
    await this.succeed({ socket: fixture.socketPath }, 'trust init')
    await fixture.close()
    cpSync(this.path('trust/root.json'), this.path('root.json'))
  }

  /** A `~` in the line is a space inside an argument. */
  async attempt(daemon: Target, line: string): Promise<{ exitCode: number; text: string }> {
    const words = line
      .split(' ')
      .map((word) => word.replace(/@(.*)/, (_, name: string) => this.path(name)))
      .map((word) => word.replaceAll('~', ' '))
    const { exitCode, out, err } = await runInProcess(words, {
      HOME: this.#directory,
      SKEIN_TRUST_DIR: this.path('trust'),
      SKEIN_HOST: `unix://${daemon.socket}`,
    })
    return { exitCode, text: err + out }
  }

  async succeed(daemon: Target, line: string): Promise<string> {
    return await this.#expect(0, daemon, line)
  }

  async fail(daemon: Target, line: string): Promise<string> {
    return await this.#expect(1, daemon, line)
  }

  /** Gives the builder an image `web:latest` that has this content. */
  async buildImage(content: Uint8Array): Promise<void> {
    await makeDemoImage({ output: this.path('web.tar'), tag: 'web:latest', content })
    await this.succeed(this.#builder, 'image load --input @web.tar')
  }

  /** Writes `NAME.skein`, and with `since` also the delta `NAME.delta`. */
  async create(name: string, stack: string, { since = '', options = '' } = {}): Promise<void> {
    this.write('stack.yml', stack)
    const create = `bundle create --name shop -c @stack.yml${options && ` ${options}`} -o @${name}`
    await this.succeed(this.#builder, `${create}.skein`)
    if (since !== '') await this.succeed(this.#builder, `${create}.delta --since @${since}.skein`)
  }

  publish(line: string): Promise<string> {
    return this.succeed(this.#builder, `bundle publish ${line}`)
  }

  async #expect(expected: number, daemon: Target, line: string): Promise<string> {
    const { exitCode, text } = await this.attempt(daemon, line)
    if (exitCode !== expected) throw new Error(`${line}: exit ${exitCode}: ${text}`)
    return text
  }
}

export async function channelOf({ socket }: Target): Promise<ChannelJson> {
  const [channel] = (await api(socket, 'GET', '/skein/channels')) as ChannelJson[]
  if (channel === undefined) throw new Error('the swarm follows no channel')
  return channel
}

export function untilChannel(
  daemon: Target,
  what: string,
  holds: (channel: ChannelJson) => boolean,
): Promise<ChannelJson> {
  const find = async () => [await channelOf(daemon)].find(holds)
  return until(what, find, 90_000)
}

/** Everything that a rollback must restore, and that a refusal must leave alone. */
export async function stackState({ socket }: Target): Promise<unknown> {
  const list = async (path: string) => (await api(socket, 'GET', path)) as Record<string, unknown>[]
  const services = (await api(socket, 'GET', '/services')) as ServiceJson[]
  const files = [...(await list('/secrets')), ...(await list('/configs'))]
  return {
    services: Object.fromEntries(services.map(({ Spec }) => [Spec.Name, Spec])),
    files: Object.fromEntries(files.map(({ ID, Spec }) => [ID, Spec])),
    networks: new Set((await list('/networks')).map(({ Id }) => Id)),
    bundles: (await list('/skein/bundles')).map(({ Digest, Incomplete }) => [Digest, Incomplete]),
  }
}

interface Variant {
  /** The exit status of the migration, which the service `web` waits for. */
  readonly migration?: number
  /** The script of the service `web`. */
  readonly web?: string
  /** The name of a third service. */
  readonly helper?: string
}

/** A stack whose services, config and secret all differ between versions. */
export function shopStack(version: number, variant: Variant = {}): string {
  const { migration = 0, web = 'exec sleep 1000', helper = 'old' } = variant
  const deploy = `update_config: { monitor: 300ms, failure_action: continue }, rollback_config: { monitor: 300ms }`
  const common = `image: web:latest, stop_grace_period: 0s`
  // Without a health check, a task would wait for the image's port to open.
  const health = `healthcheck: { test: [CMD, 'true'], start_period: 1m, start_interval: 200ms }`
  return `
services:
  db:
    { ${common}, ${health}, command: [sleep, '100${version}'], secrets: [token], configs: [page], deploy: { ${deploy} } }
  migrate:
    { ${common}, command: [sh, -c, 'exit ${migration}', v${version}], depends_on: [db],
      deploy: { mode: replicated-job, restart_policy: { condition: none } } }
  web:
    { ${common}, ${health}, command: [sh, -c, '${web}', v${version}], environment: { SITE: '\${SITE}' },
      depends_on: { migrate: { condition: service_completed_successfully } }, deploy: { ${deploy} } }
  ${helper}:
    { ${common}, command: [sleep, '1000'], networks: [${helper}], deploy: { replicas: 0 } }
networks: { ${helper}: {} }
configs:
  page: { content: 'page ${version}' }
secrets:
  token: { content: '\${TOKEN}-${Math.min(version, 2)}' }
`
}
