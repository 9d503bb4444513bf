/** Parses `skein daemon --image-rate`. */
import { isIP } from 'node:net'
import { parseRate, parseUint } from '../../formats/quantity.ts'
import {
  IMAGE_RATE_MIN,
  REGISTRY_NETWORK,
  type NetworkRate,
} from '../../image/peers/image-rates.ts'
import { invalidFlag } from '../parser/command.ts'

/** Parses a limit such as `500k`, `10.0.0.0/8=800kbit` or `registry=unlimited`. */
export function parseImageRate(text: string): NetworkRate {
  const [, target = '', rate = ''] = /^(?:([^=]*)=\s*)?(.*)$/.exec(text) ?? []
  const network = target.trim().toLowerCase()
  if (text.includes('=') && network !== REGISTRY_NETWORK && !isNetwork(network)) {
    const rule = 'NETWORK must be a subnet (10.0.0.0/8, fd00::/8), an IP address or "registry"'
    throw invalidFlag('image-rate', text, rule)
  }
  const bytesPerSecond = /^unlimited$/i.test(rate) ? Infinity : parseRate(rate)
  if (bytesPerSecond >= IMAGE_RATE_MIN) return { network, bytesPerSecond, text }
  const rule =
    'RATE must be in bytes per second (500k, 2M, 1.5MB/s) or bits per second (800kbit, 2Mbit/s) ' +
    'and at least 1k, or "unlimited"'
  throw invalidFlag('image-rate', text, rule)
}

function isNetwork(text: string): boolean {
  const [address = '', prefix, ...rest] = text.split('/')
  const bits = { 0: -1, 4: 32, 6: 128 }[isIP(address)] ?? -1
  return bits > 0 && rest.length === 0 && (prefix === undefined || parseUint(prefix) <= bits)
}
