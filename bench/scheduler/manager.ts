/** A real Skein daemon as the only manager of a swarm of simulated workers. */
import { once } from 'node:events'
import { request, type IncomingMessage } from 'node:http'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { startSkein } from '../skein-peer.ts'
import { costSchema, type Cost } from './cost.ts'
import type { Size } from './workloads.ts'

const PRELOAD = import.meta.resolve('./simulated-workers.ts')

/** Starts a new daemon under `directory`, and measures the placement of one service. */
export async function placeWithSkein(directory: string, size: Size): Promise<Cost> {
  const options = `${process.env['DAEMON_NODE_OPTIONS'] ?? ''} --import=${PRELOAD}`
  const peer = await startSkein(directory, { address: '127.0.0.1', env: { NODE_OPTIONS: options } })
  try {
    const socketPath = join(peer.directory, 'skein.sock.bench')
    const outgoing = request({ socketPath, method: 'POST' }).end(JSON.stringify(size))
    const [response] = (await once(outgoing, 'response')) as [IncomingMessage]
    const body = await text(response)
    if (response.statusCode !== 200) throw new Error(`Skein: ${body}`)
    return costSchema.parse(JSON.parse(body))
  } finally {
    await peer.stop()
  }
}
