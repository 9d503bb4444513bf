/** Creates or joins a swarm on a machine, and chooses the address that it advertises. */
import { isIP } from 'node:net'
import { shellWord } from '../../base/wording.ts'
import { ApiError } from '../../client/connection.ts'
import { isLinkLocal } from '../../host/host-addresses.ts'
import type { Machine, MachineState } from './machine.ts'
import type { InfoJson } from '../../api/system/info-json.ts'

const BAD_REQUEST = 400

interface Entry {
  readonly path: '/swarm/init' | '/swarm/join'
  readonly body: object
  /** The value of `--advertise-addr`. */
  readonly advertiseAddress: string | undefined
  /** The `HOST:PORT` of a manager, when joining. */
  readonly managerAddress?: string | undefined
}

/**
 * Sends the request for `swarm init` or `swarm join`. The daemon gets the first chance to choose
 * its address, because it then follows that address when it changes. It refuses to choose between
 * several.
 * @throws ApiError, ConnectionError
 */
export async function enterSwarm(
  machine: Machine,
  { api }: MachineState,
  { path, body, advertiseAddress, managerAddress }: Entry,
): Promise<void> {
  const send = (AdvertiseAddr: string): Promise<unknown> =>
    api.client.call('POST', path, { body: { ...body, ListenAddr: '', AdvertiseAddr } })
  try {
    await send(advertiseAddress ?? '')
  } catch (error) {
    const isRefused = error instanceof ApiError && error.status === BAD_REQUEST
    if (!isRefused || advertiseAddress !== undefined) throw error
    const address = await likelyAddress(machine, managerAddress)
    if (address === undefined) throw error
    await send(address.includes(':') ? `[${address}]` : address)
    machine.reporter.step(`Advertising ${address}, one of several addresses (see --advertise-addr)`)
  }
}

/**
 * Returns the source address of the route to the manager. For the first node, it is the address at
 * which SSH arrived, or else the one on the interface of the default route.
 */
async function likelyAddress(
  { shell }: Machine,
  managerAddress: string | undefined,
): Promise<string | undefined> {
  const manager = managerAddress?.replace(/:\d+$/, '').replaceAll(/[[\]]/g, '') ?? ''
  // Asking for a route sends nothing.
  const source = async (address: string): Promise<string | undefined> => {
    const { output } = await shell.attempt(`ip -oneline route get ${address}`)
    return /\bsrc (\S+)/.exec(output)?.[1]
  }
  const gateway = `"$(ip route show default | sed -n 's/.* via \\([^ ]*\\).*/\\1/p;q')"`
  const candidates = [
    isIP(manager) === 0 ? undefined : await source(shellWord(manager)),
    shell.serverAddress,
    await source(gateway),
  ]
  return candidates.find(
    (address = '') =>
      isIP(address) !== 0 && !isLinkLocal(address) && !/^(?:127\.|::1$)/.test(address),
  )
}

/** A machine that was already in the swarm keeps its address. */
export function warnIfAddressIgnored(
  { reporter }: Machine,
  advertiseAddress: string | undefined,
  { NodeAddr: current }: InfoJson['Swarm'],
): void {
  if (advertiseAddress === undefined || advertiseAddress === current) return
  reporter.warn(
    `the node already advertises ${current}; to change that, use --daemon-opt advertise-addr=${advertiseAddress}`,
  )
}
