/** Drives `exec` and `attach` through the API, and runs the containers that they need. */
import { request } from 'node:http'
import { Readable, type Duplex } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { until } from '../../scripts/daemon-process.ts'
import { readFrames } from '../../src/formats/log-stream.ts'
import { IMAGE } from '../harness/swarm.ts'
import type { Engine } from './engine.ts'

export interface Session {
  readonly status: number
  /** Undefined if the request was rejected. */
  readonly connection?: Duplex
}

/** Sends a request that asks for an upgrade to a bidirectional stream. */
export function openSession(engine: Engine, path: string, body?: object): Promise<Session> {
  const headers = { connection: 'Upgrade', upgrade: 'tcp', 'content-type': 'application/json' }
  const options = { socketPath: engine.socket, method: 'POST', path: `/v1.41${path}`, headers }
  return new Promise((resolve, reject) => {
    request({ ...options, agent: false })
      .once('upgrade', (_response, connection, head) => {
        if (head.length > 0) connection.unshift(head)
        resolve({ status: 101, connection })
      })
      .once('response', (response) => resolve({ status: response.resume().statusCode ?? 0 }))
      .once('error', reject)
      .end(body === undefined ? undefined : JSON.stringify(body))
  })
}

/** Reads a session to its end. Output that is not in frames is returned as `raw`. */
export async function readSession({ status, connection }: Session): Promise<object> {
  if (connection === undefined) return { status }
  const bytes = await buffer(connection)
  if (bytes.length > 0 && bytes[1] !== 0) return { status, raw: bytes.toString() }
  const streams = { stdout: '', stderr: '' }
  for await (const frame of readFrames(Readable.from([bytes]))) {
    streams[frame.stream] += frame.bytes.toString()
  }
  return { status, ...streams }
}

/** Creates a container without a network, which runs a shell script. */
export async function createScript(
  engine: Engine,
  name: string,
  script: string,
  { HostConfig: host, ...config }: { readonly HostConfig?: object } & Record<string, unknown> = {},
): Promise<void> {
  const HostConfig = { NetworkMode: 'none', ...host }
  const body = { Image: IMAGE, Cmd: ['sh', '-c', script], HostConfig, ...config }
  const { status } = await engine.request('POST', `/containers/create?name=${name}`, body)
  if (status !== 201) throw new Error(`${engine.name}: cannot create ${name}: status ${status}`)
}

/** Creates and starts a container, and waits until its script has printed `ready`. */
export async function runScript(...args: Parameters<typeof createScript>): Promise<void> {
  const [engine, name] = args
  await createScript(...args)
  await engine.request('POST', `/containers/${name}/start`)
  await untilLogged(engine, name, 'ready')
}

export async function untilLogged(engine: Engine, name: string, text: string): Promise<void> {
  await until(`${name} to print ${text}`, async () => {
    const { body } = await engine.request('GET', `/containers/${name}/logs?stdout=1&stderr=1`)
    return String(body).includes(text)
  })
}

/** Sends a request and records only its status, for errors whose wording varies between releases. */
export async function checkStatus(
  engine: Engine,
  method: string,
  path: string,
  body?: object,
): Promise<void> {
  engine.record(`${method} ${path}`, (await engine.request(method, path, body)).status)
}
