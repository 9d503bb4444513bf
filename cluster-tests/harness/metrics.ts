/** Scrapes a daemon through its API socket. */
import { once } from 'node:events'
import { get, type IncomingMessage } from 'node:http'
import { buffer } from 'node:stream/consumers'
import type { Daemon } from '../../scripts/daemon-process.ts'
import { Exposition } from '../../src/features/metrics/collectors/testing/exposition.ts'

/** Returns the body as it was sent. */
export async function fetchMetrics(
  { socket }: Daemon,
  encoding = 'identity',
  path = '/metrics',
): Promise<Buffer> {
  const headers = { 'Accept-Encoding': encoding }
  const request = get({ socketPath: socket, path, headers })
  const [response] = (await once(request, 'response')) as [IncomingMessage]
  const body = await buffer(response)
  if (response.statusCode === 200) return body
  throw new Error(`GET ${path}: ${response.statusCode} ${body.toString()}`)
}

export async function scrape(daemon: Daemon): Promise<Exposition> {
  return new Exposition((await fetchMetrics(daemon)).toString())
}
