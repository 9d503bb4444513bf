/**
 * A Docker Engine API client over a Unix socket. Every peer is driven by the same client, so that
 * any difference in the results is due to the peers. Each request opens a new connection, because a
 * peer may close an idle connection just as the client reuses it.
 */
import { Agent, request, type IncomingMessage } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'
import { z } from 'zod'
import { SLOWDOWN_FACTOR } from '../../../scripts/daemon-process.ts'

/**
 * An API version that all peers support. With older versions, dockerd queries a registry every time
 * a service is created.
 */
const API_VERSION = 'v1.41'

const RESPONSE_TIMEOUT_MS = 60_000 * SLOWDOWN_FACTOR

/** Maximum response size. `GET /tasks` returns about 100 KiB for 50 tasks. */
const RESPONSE_BYTES_MAX = 32 * 1024 * 1024

const taskSchema = z.object({
  ID: z.string(),
  DesiredState: z.string(),
  Status: z.object({
    State: z.string(),
    Err: z.string().optional(),
    ContainerStatus: z.object({ PID: z.number().optional() }).optional(),
  }),
})

/** The fields of a task in `GET /tasks` that the benchmarks use. */
export type EngineTask = z.infer<typeof taskSchema>

interface ServiceRequest {
  readonly name: string
  readonly image: string
  readonly replicas: number
}

export class EngineClient {
  readonly #socketPath: string
  readonly #agent = new Agent({ keepAlive: false })

  constructor(socketPath: string) {
    this.#socketPath = socketPath
  }

  /** Returns whether the API responds. */
  ping(): Promise<boolean> {
    return this.#answers('/_ping')
  }

  /** Returns whether the peer serves a manager's requests. */
  listsNodes(): Promise<boolean> {
    return this.#answers('/nodes')
  }

  async #answers(path: string): Promise<boolean> {
    try {
      await this.#send('GET', path)
      return true
    } catch {
      // While a daemon is starting, any failure means that it is not ready yet.
      return false
    }
  }

  /** Makes the peer a manager of its own swarm. */
  async initSwarm(listenAddress: string, advertiseAddress: string): Promise<void> {
    const body = { ListenAddr: listenAddress, AdvertiseAddr: advertiseAddress, Spec: {} }
    await this.#send('POST', '/swarm/init', JSON.stringify(body))
  }

  async workerToken(): Promise<string> {
    const swarm = z.object({ JoinTokens: z.object({ Worker: z.string() }) })
    return swarm.parse(JSON.parse(await this.#send('GET', '/swarm'))).JoinTokens.Worker
  }

  /** Both addresses include a port. */
  async joinSwarm(join: { address: string; manager: string; token: string }): Promise<void> {
    const { address, manager, token } = join
    const body = {
      ListenAddr: address,
      AdvertiseAddr: address,
      RemoteAddrs: [manager],
      JoinToken: token,
    }
    await this.#send('POST', '/swarm/join', JSON.stringify(body))
  }

  /** Leaves the swarm, which stops its tasks. */
  async leaveSwarm(): Promise<void> {
    await this.#send('POST', '/swarm/leave?force=1')
  }

  /**
   * Loads a docker-archive tar.
   * @throws if the progress stream reports an error
   */
  async loadImage(tar: Buffer): Promise<void> {
    const response = await this.#send('POST', '/images/load?quiet=1', tar, 'application/x-tar')
    if (response.includes('"errorDetail"')) throw new Error(`image load: ${response}`)
  }

  /** Creates a service whose tasks sleep and are restarted without delay. Returns its ID. */
  createService(service: ServiceRequest): Promise<string> {
    return this.createFromSpec({
      Name: service.name,
      TaskTemplate: {
        ContainerSpec: {
          Image: service.image,
          Args: ['sleep', '100000'],
          StopGracePeriod: 1_000_000,
        },
        RestartPolicy: { Condition: 'any', Delay: 0, MaxAttempts: 0 },
      },
      Mode: { Replicated: { Replicas: service.replicas } },
    })
  }

  /** Returns the ID of the new service. */
  async createFromSpec(spec: object): Promise<string> {
    const response = await this.#send('POST', '/services/create', JSON.stringify(spec))
    return z.object({ ID: z.string() }).parse(JSON.parse(response)).ID
  }

  async removeService(id: string): Promise<void> {
    await this.#send('DELETE', `/services/${id}`)
  }

  /** Returns all tasks of a service, including finished ones. */
  async tasks(serviceId: string): Promise<readonly EngineTask[]> {
    const filters = encodeURIComponent(JSON.stringify({ service: [serviceId] }))
    return z
      .array(taskSchema)
      .parse(JSON.parse(await this.#send('GET', `/tasks?filters=${filters}`)))
  }

  /** Returns the version that the peer reports. */
  async version(): Promise<string> {
    const response = await this.#send('GET', '/version')
    return z.object({ Version: z.string() }).parse(JSON.parse(response)).Version
  }

  close(): void {
    this.#agent.destroy()
  }

  #send(
    method: string,
    path: string,
    body?: string | Buffer,
    type = 'application/json',
  ): Promise<string> {
    return new Promise((resolve, reject) => {
      const prefix = path === '/_ping' ? '' : `/${API_VERSION}`
      const headers =
        body === undefined
          ? {}
          : { 'content-type': type, 'content-length': Buffer.byteLength(body) }
      const outgoing = request(
        { socketPath: this.#socketPath, agent: this.#agent, method, path: prefix + path, headers },
        (response) => resolve(readBody(response, `${method} ${path}`)),
      )
      outgoing.setTimeout(RESPONSE_TIMEOUT_MS, () =>
        outgoing.destroy(
          new Error(`${method} ${path}: no response within ${RESPONSE_TIMEOUT_MS} ms`),
        ),
      )
      outgoing.once('error', (cause) => reject(new Error(`${method} ${path}: failed`, { cause })))
      outgoing.end(body)
    })
  }
}

async function readBody(response: IncomingMessage, description: string): Promise<string> {
  let text = ''
  response.setEncoding('utf8')
  for await (const chunk of response) {
    text += String(chunk)
    if (text.length > RESPONSE_BYTES_MAX) throw new Error(`${description}: response too large`)
  }
  const status = response.statusCode ?? 0
  if (status >= 400) throw new Error(`${description}: ${status} ${text.trim()}`)
  return text
}

/**
 * Calls `probe` every `intervalMs` until it returns a value.
 * @throws if the deadline passes first
 */
export async function poll<T>(
  description: string,
  timing: { readonly intervalMs: number; readonly timeoutMs: number },
  probe: () => Promise<T | undefined>,
): Promise<T> {
  const endMs = performance.now() + timing.timeoutMs
  for (;;) {
    const value = await probe()
    if (value !== undefined) return value
    if (performance.now() > endMs)
      throw new Error(`${description}: timed out after ${timing.timeoutMs} ms`)
    await sleep(timing.intervalMs)
  }
}
