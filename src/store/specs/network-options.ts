/** Rules that apply to both swarm networks and node-local networks. */
import { invalidArgument } from '../../base/errors.ts'
import { NAME_RULES } from './object-names.ts'

/** Option that sets the MTU of containers on the network. */
export const MTU_OPTION = 'com.docker.network.driver.mtu'

/** Option that names the bridge of a node-local network. */
export const BRIDGE_OPTION = 'com.docker.network.bridge.name'

/** Valid Linux device names, excluding characters that would need quoting. */
export const DEVICE_NAME = /^[a-zA-Z][a-zA-Z0-9_.-]{0,14}$/
export const DEVICE_NAME_RULE =
  'must start with a letter and have at most 15 letters, digits, "_", "." or "-"'

/** The smallest MTU that IPv4 requires, and the largest that a device supports. */
const MTU_MIN = 576
const MTU_MAX = 65_535

/**
 * Validates a network's name, which is also the DNS suffix of the network's members.
 * @throws INVALID_ARGUMENT
 */
export function assertNetworkName(name: string): void {
  if (NAME_RULES.networks.pattern.test(name)) return
  const rule = 'use letters, digits, "_", "." and "-", and begin with a letter or digit'
  throw invalidArgument(`network: invalid name "${name}": ${rule}`)
}

/** Returns the MTU in a network's options, if there is one. @throws INVALID_ARGUMENT */
export function parseMtu(
  name: string,
  options: Readonly<Record<string, string>> | undefined,
): number | undefined {
  const text = options?.[MTU_OPTION]
  if (text === undefined) return undefined
  const mtu = Number(text)
  if (Number.isInteger(mtu) && mtu >= MTU_MIN && mtu <= MTU_MAX) return mtu
  throw invalidArgument(`network ${name}: MTU "${text}" is not between ${MTU_MIN} and ${MTU_MAX}`)
}
