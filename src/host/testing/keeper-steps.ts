/** Test steps that load names into a keeper and saturate it with DNS queries, all on loopback. */
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { closeSync } from 'node:fs'
import { setImmediate } from 'node:timers/promises'
import type { ExecutionContext } from 'ava'
import { encode } from 'dns-packet'
import type { Keeper } from '../keeper/keeper.ts'

export const CALLER = '127.0.0.11'
export const WEB_ADDRESS = '10.96.0.3'

/** The address on which the keeper answers DNS queries. */
interface ResolverAddress {
  readonly host: string
  readonly port: number
}

/**
 * Adds the name `web` to the keeper, and gives {@link CALLER} an upstream server that never
 * answers.
 */
export async function loadNames(
  t: ExecutionContext,
  keeper: Keeper,
  host: string,
): Promise<ResolverAddress> {
  const silent = createSocket('udp4').bind({ address: '127.0.0.1' })
  t.teardown(() => void silent.close())
  await once(silent, 'listening')
  const port = 20_000 + (process.pid % 10_000)
  keeper.renew()
  keeper.set(`c${CALLER}`, `1 front 127.0.0.1#${silent.address().port}`)
  keeper.set('nfront/web', `1 ${WEB_ADDRESS}`)
  closeSync(await keeper.listen(`udp ${host} ${port}`))
  keeper.ready()
  return { host, port }
}

/**
 * Sends queries for the unresponsive server until the keeper runs out of slots and replies with an
 * error.
 */
export async function fillForwardingSlots({ host, port }: ResolverAddress): Promise<void> {
  const socket = createSocket('udp4').bind({ address: CALLER })
  const state = { isFull: false }
  socket.once('message', () => (state.isFull = true))
  const query = encode({ type: 'query', questions: [{ name: 'outside.test', type: 'A' }] })
  while (!state.isFull) {
    socket.send(query, port, host)
    await setImmediate()
  }
  socket.close()
}
