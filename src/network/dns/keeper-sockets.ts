/** Borrows a resolver's sockets from the keeper, so that they outlive the daemon. */
import { closeSync } from 'node:fs'
import type { Logger } from '../../base/log.ts'
import type { NameKeeper } from './keeper-name-sync.ts'
import type { ResolverSockets } from './resolver.ts'

interface ListenAddress {
  readonly address: string
  readonly port: number
}

/** Returns undefined if the keeper has exited or cannot bind the port. */
export async function borrowSockets(
  { keeper, log }: { readonly keeper: NameKeeper; readonly log: Logger },
  { address, port }: ListenAddress,
): Promise<ResolverSockets | undefined> {
  let datagrams: number | undefined
  try {
    datagrams = await keeper.listen(`udp ${address} ${port}`)
    return { datagrams, streams: await keeper.listen(`tcp ${address} ${port}`) }
  } catch (error) {
    log.debug({ address, err: error }, 'the keeper cannot listen')
    if (datagrams !== undefined) closeSync(datagrams)
    dropSockets(keeper, { address, port })
    return undefined
  }
}

/** Tells the keeper to close its sockets for an address, if it has any. */
export function dropSockets(
  keeper: NameKeeper | undefined,
  { address, port }: ListenAddress,
): void {
  for (const protocol of ['udp', 'tcp']) keeper?.drop(`${protocol} ${address} ${port}`)
}
