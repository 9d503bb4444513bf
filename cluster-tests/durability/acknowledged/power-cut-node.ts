/** A daemon whose data directory is on a disk that can lose power, with helpers for API calls. */
import { execFileSync } from 'node:child_process'
import { existsSync, writeFileSync } from 'node:fs'
import { request, type IncomingMessage } from 'node:http'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { at } from '../../../src/base/assert.ts'
import { api, skeinOk, until, type Daemon } from '../../../scripts/daemon-process.ts'
import { TestHosts } from '../../harness/hosts.ts'
import { PowerDisk } from '../../harness/power-disk.ts'
import { IMAGE, TestSwarm, simulateReboot } from '../../harness/swarm.ts'

const DISK_MIB = 512
const SUBNET = 71

/** The registry addresses of the node under test (`own`) and the second node (`other`). */
export const REGISTRIES = { own: `127.${SUBNET}.0.1:5000`, other: `127.${SUBNET}.0.2:5000` }

/** The parts of `GET /containers/{name}/json` that tests read. */
interface ContainerJson {
  readonly State: { readonly Status: string; readonly ExitCode: number; readonly Pid: number }
  readonly HostConfig: { readonly RestartPolicy: { readonly Name: string } }
  readonly NetworkSettings: { readonly Networks: Readonly<Record<string, unknown>> }
}

/** The node under test, and a second one that a test may start. */
export class PowerCutNode implements AsyncDisposable {
  readonly #resources = new AsyncDisposableStack()
  readonly #disk = this.#resources.use(new PowerDisk(DISK_MIB))
  readonly #hosts = this.#resources.use(new TestHosts('skt-z', '172.31.71', 1))
  /** Both nodes are in one network namespace, because registries listen only on loopback. */
  readonly #wrapper = TestHosts.inside(at(this.#hosts.names, 0))
  readonly swarm = this.#resources.use(
    new TestSwarm(2, SUBNET, [
      {
        wrapper: this.#wrapper,
        env: { SKEIN_REGISTRY_LISTEN: REGISTRIES.own },
        dataDirectory: join(this.#disk.path, 'data'),
      },
      { wrapper: this.#wrapper, env: { SKEIN_REGISTRY_LISTEN: REGISTRIES.other } },
    ]),
  )

  get daemon(): Daemon {
    return this.swarm.node(0)
  }

  /** Starts the second node, which power cuts do not affect. */
  async startOther(): Promise<Daemon> {
    const other = this.swarm.node(1)
    if (!other.running) await other.start()
    return other
  }

  /**
   * Runs `change`, cuts the power as soon as it resolves, and boots again. Earlier writes are
   * flushed first, so that only `change` can be lost.
   */
  async cutPowerAfter<T>(change: () => Promise<T>): Promise<T> {
    execFileSync('sync', ['-f', this.#disk.path])
    const result = await change()
    await this.swarm.cutPower(this.daemon)
    await this.#disk.cutPower()
    for (const kind of ['tasks', 'containers']) simulateReboot(this.path(kind))
    await this.daemon.start()
    return result
  }

  /** A path in the data directory. */
  path(...names: readonly string[]): string {
    return join(this.daemon.dataDirectory, ...names)
  }

  /** Writes a file that power cuts do not affect, and returns its path. */
  hostFile(name: string, content: Uint8Array | string): string {
    const path = join(this.swarm.directory, name)
    writeFileSync(path, content)
    return path
  }

  call(method: string, path: string, body?: unknown): Promise<unknown> {
    return api(this.daemon.socket, method, path, body)
  }

  transfer(method: string, path: string, body?: Uint8Array): Promise<string> {
    return transfer(this.daemon, method, path, { body })
  }

  async exists(path: string): Promise<boolean> {
    try {
      await this.call('GET', path)
      return true
    } catch (error) {
      if (String(error).includes(': 404 ')) return false
      throw error
    }
  }

  skein(...args: readonly string[]): Promise<string> {
    return skeinOk(this.daemon, ...args)
  }

  async create(name: string, HostConfig: object = {}, script = 'sleep 1000'): Promise<void> {
    const body = { Image: IMAGE, Cmd: ['sh', '-c', script], StopTimeout: 0, HostConfig }
    await this.call('POST', `/containers/create?name=${name}`, body)
  }

  async inspect(name: string): Promise<ContainerJson> {
    return (await this.call('GET', `/containers/${name}/json`)) as ContainerJson
  }

  untilStatus(name: string, status: string): Promise<ContainerJson> {
    return until(`container ${name} to be ${status}`, async () => {
      const container = await this.inspect(name)
      return container.State.Status === status && container
    })
  }

  /**
   * Waits until a container has a process. The status alone is not enough, because it still says
   * `running` while a container is exiting.
   */
  untilProcess(name: string): Promise<ContainerJson> {
    return until(`container ${name} to have a process`, async () => {
      const container = await this.inspect(name)
      return container.State.Pid > 0 && existsSync(`/proc/${container.State.Pid}`) && container
    })
  }

  async swarmState(): Promise<string> {
    const info = (await this.call('GET', '/info')) as { Swarm: { LocalNodeState: string } }
    return info.Swarm.LocalNodeState
  }

  /**
   * Returns the node to a clean state: running, with the test image, no containers and no swarm.
   */
  async reset(): Promise<void> {
    if (!this.daemon.running) await this.daemon.start()
    if (!(await this.exists(`/images/${IMAGE}/json`))) await this.swarm.loadImage()
    if ((await this.swarmState()) !== 'inactive') await this.call('POST', '/swarm/leave?force=1')
    const containers = (await this.call('GET', '/containers/json?all=1')) as { Id: string }[]
    for (const { Id } of containers) await this.call('DELETE', `/containers/${Id}?force=1`)
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#resources.disposeAsync()
  }
}

/**
 * Sends raw bytes and returns the raw response.
 * @throws if the status is 400 or higher
 */
export async function transfer(
  daemon: Daemon,
  method: string,
  path: string,
  {
    body,
    headers,
  }: { readonly body?: Uint8Array | undefined; readonly headers?: Record<string, string> },
): Promise<string> {
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    request({ socketPath: daemon.socket, method, path, headers }, resolve)
      .on('error', reject)
      .end(body)
  })
  const responseBody = await text(response)
  const { statusCode: status = 0 } = response
  if (status >= 400) throw new Error(`${method} ${path}: ${status} ${responseBody}`)
  return responseBody
}
