/** Test helpers that start a manager and send it common requests. */
import { once } from 'node:events'
import { startFixture, type ApiFixture } from './fixture.ts'
import { send, type TestResponse } from './client.ts'

/** Timeout for something that should happen immediately. */
const DEADLINE_MS = 5000

/** Starts a server whose node is the manager of a new swarm. */
export async function startManagerFixture(): Promise<ApiFixture> {
  const fixture = await startFixture()
  await send(fixture.socketPath, { method: 'POST', path: '/swarm/init', body: {} })
  return fixture
}

/** Creates a service, by default with the image `web:1`. */
export function createService(fixture: ApiFixture, spec: object): Promise<TestResponse> {
  const template = { ContainerSpec: { Image: 'web:1' } }
  const body = { TaskTemplate: template, ...spec }
  return send(fixture.socketPath, { method: 'POST', path: '/services/create', body })
}

/** Waits for the promise, and throws if it does not settle within a generous timeout. */
export async function withTimeout<T>(promise: Promise<T>): Promise<T> {
  const deadline = AbortSignal.timeout(DEADLINE_MS)
  const timeout = once(deadline, 'abort').then(() => {
    throw new Error(`timed out after ${DEADLINE_MS} ms`)
  })
  return Promise.race([promise, timeout])
}
