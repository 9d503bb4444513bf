/**
 * The schema of the `POST /networks/create` body. It checks only types; the command in `control/`
 * validates drivers and subnets. Source: Docker Engine API 1.50, `NetworkCreateRequest`.
 */
import * as z from 'zod'
import { SwarmError } from '../../base/errors.ts'
import type { NetworkSpec } from '../../store/specs/spec.ts'
import { endpointSettings } from '../containers/schemas/container-body.ts'
import { decode } from '../../http/decode.ts'
import { labels } from '../../http/schema-fields.ts'

const text = z.string()
const flag = z.boolean()

const range = z
  .looseObject({ Subnet: text, IPRange: text, Gateway: text, AuxiliaryAddresses: labels })
  .exactPartial()

/** `POST /networks/create`. */
export const networkBody = z
  .looseObject({
    Name: text,
    Labels: labels,
    CheckDuplicate: flag,
    Driver: text,
    Options: labels,
    Internal: flag,
    Attachable: flag,
    Ingress: flag,
    ConfigOnly: flag,
    ConfigFrom: z.looseObject({ Network: text }).exactPartial(),
    EnableIPv4: flag,
    EnableIPv6: flag,
    Scope: text,
    IPAM: z.looseObject({ Driver: text, Options: labels, Config: z.array(range) }).exactPartial(),
  })
  .exactPartial()
  .extend({ Name: text })

/**
 * Decodes the body of `POST /networks/create`.
 * @throws INVALID_ARGUMENT, or UNIMPLEMENTED for options that Skein does not support
 */
export function decodeNetworkSpec(value: unknown): NetworkSpec {
  const { ConfigOnly: configOnly, ...spec } = decode(networkBody, value)
  if (configOnly === true) {
    const message = `network ${spec.Name}: configuration-only networks are not supported`
    throw new SwarmError('UNIMPLEMENTED', message)
  }
  if ((spec.ConfigFrom?.Network ?? '') !== '') {
    const message = `network ${spec.Name}: copying the settings of another network is not supported`
    throw new SwarmError('UNIMPLEMENTED', message)
  }
  if (spec.EnableIPv4 === false) {
    const message = `network ${spec.Name}: disabling IPv4 is not supported`
    throw new SwarmError('UNIMPLEMENTED', message)
  }
  if (spec.Name === '') throw new SwarmError('INVALID_ARGUMENT', 'network name is required')
  const { ConfigFrom: _configFrom, CheckDuplicate: _checkDuplicate, ...networkSpec } = spec
  return networkSpec
}

/** `POST /networks/{id}/connect` and `disconnect`. */
export const connectionBody = z
  .looseObject({ Container: text, EndpointConfig: endpointSettings, Force: flag })
  .exactPartial()
  .extend({ Container: text })
