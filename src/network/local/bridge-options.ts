/** The driver options of node-local networks (`network create -o`), with Docker's names. */
import { isIPv4, isIPv6 } from 'node:net'
import { invalidArgument, SwarmError } from '../../base/errors.ts'
import type { IpFamily } from '../../base/ip-block.ts'
import {
  BRIDGE_OPTION,
  DEVICE_NAME,
  DEVICE_NAME_RULE,
  MTU_OPTION,
  parseMtu,
} from '../../store/specs/network-options.ts'
import type { LocalNetworkRequest } from './local-network.ts'

const NETWORK = 'com.docker.network'
const BRIDGE = `${NETWORK}.bridge`

/** The option that Compose files of format 2 use instead of `enable_ipv6`. */
const IPV6_OPTION = `${NETWORK}.enable_ipv6`

/** The smallest MTU that IPv6 allows (RFC 8200). */
const IPV6_MTU_MIN = 1_280

/** The spellings that Go's `strconv.ParseBool` accepts. */
const TRUE = /^(?:1|t|true)$/i
const FALSE = /^(?:0|f|false)$/i

type OptionRule = readonly [isValid: (value: string) => boolean, requirement: string]

const BOOLEAN: OptionRule = [(text) => TRUE.test(text) || FALSE.test(text), 'must be true or false']
const ONLY_FALSE: OptionRule = [(text) => FALSE.test(text), 'is not supported; omit the option']
const IPV4: OptionRule = [isIPv4, 'must be an IPv4 address']
const GATEWAY_MODE: OptionRule = [
  (text) => text === 'nat' || text === 'nat-unprotected',
  'is not supported; use nat or nat-unprotected',
]

const OPTION_RULES = new Map<string, OptionRule>([
  [BRIDGE_OPTION, [(text) => DEVICE_NAME.test(text), DEVICE_NAME_RULE]],
  [`${BRIDGE}.enable_icc`, BOOLEAN],
  [`${BRIDGE}.enable_ip_masquerade`, BOOLEAN],
  [`${BRIDGE}.host_binding_ipv4`, [(text) => isIPv4(text) || isPlainIpv6(text), IPV4[1]]],
  [`${BRIDGE}.gateway_mode_ipv4`, GATEWAY_MODE],
  [`${BRIDGE}.gateway_mode_ipv6`, GATEWAY_MODE],
  [`${BRIDGE}.default_bridge`, ONLY_FALSE],
  [`${BRIDGE}.inhibit_ipv4`, ONLY_FALSE],
  [`${NETWORK}.host_ipv4`, IPV4],
  [`${NETWORK}.host_ipv6`, [isPlainIpv6, 'must be an IPv6 address']],
  [
    `${NETWORK}.container_iface_prefix`,
    [(text) => DEVICE_NAME.test(`${text}000`), DEVICE_NAME_RULE.replace('15', '12')],
  ],
  [IPV6_OPTION, BOOLEAN],
])

/** A network's options, with their defaults. */
export interface BridgeSettings {
  /** Whether containers on the network can reach each other. */
  readonly allowsPeers: boolean
  /** Whether outbound traffic gets an address of the host. */
  readonly masquerades: boolean
  /** The address that outbound traffic gets. Defaults to that of the outgoing device. */
  readonly sourceAddress: Readonly<Record<IpFamily, string | undefined>>
  /** Whether clients that have a route to the containers may reach their unpublished ports. */
  readonly isUnprotected: Readonly<Record<IpFamily, boolean>>
  /** The host address of published ports that name none. Empty means all addresses. */
  readonly bindAddress: string
  /** The name of the containers' interfaces, without the number. */
  readonly devicePrefix: string
}

/** Reads options that {@link assertBridgeOptions} has accepted. */
export function bridgeSettings({
  options = {},
}: Pick<LocalNetworkRequest, 'options'>): BridgeSettings {
  const isOn = (name: string): boolean => !FALSE.test(options[`${BRIDGE}.${name}`] ?? '')
  const isUnprotected = (family: IpFamily): boolean =>
    options[`${BRIDGE}.gateway_mode_${family}`] === 'nat-unprotected'
  const bindAddress = options[`${BRIDGE}.host_binding_ipv4`] ?? ''
  return {
    allowsPeers: isOn('enable_icc'),
    masquerades: isOn('enable_ip_masquerade'),
    sourceAddress: { ipv4: options[`${NETWORK}.host_ipv4`], ipv6: options[`${NETWORK}.host_ipv6`] },
    isUnprotected: { ipv4: isUnprotected('ipv4'), ipv6: isUnprotected('ipv6') },
    bindAddress: bindAddress === '0.0.0.0' ? '' : bindAddress,
    devicePrefix: options[`${NETWORK}.container_iface_prefix`] ?? 'eth',
  }
}

/** Whether a request asks for IPv6, directly or through an option. */
export function wantsIpv6({ hasIpv6, options }: LocalNetworkRequest): boolean {
  return hasIpv6 === true || TRUE.test(options?.[IPV6_OPTION] ?? '')
}

/** @throws INVALID_ARGUMENT, or UNIMPLEMENTED for an unknown option */
export function assertBridgeOptions(request: LocalNetworkRequest): void {
  const { name, options = {} } = request
  const mtu = parseMtu(name, options) ?? IPV6_MTU_MIN
  if (wantsIpv6(request) && mtu < IPV6_MTU_MIN) {
    throw invalidArgument(`network ${name}: IPv6 needs an MTU of at least ${IPV6_MTU_MIN}`)
  }
  for (const [option, value] of Object.entries(options)) {
    if (option === MTU_OPTION) continue
    const [isValid, requirement] = OPTION_RULES.get(option) ?? []
    if (isValid === undefined) {
      const known = [MTU_OPTION, ...OPTION_RULES.keys()].join(', ')
      const message = `network ${name}: unknown bridge option "${option}"; use one of ${known}`
      throw new SwarmError('UNIMPLEMENTED', message)
    }
    if (isValid(value)) continue
    throw invalidArgument(`network ${name}: ${option} "${value}" ${requirement}`)
  }
}

/** Whether the text is an IPv6 address without a zone. */
function isPlainIpv6(text: string): boolean {
  return isIPv6(text) && !text.includes('%')
}
