/**
 * The bodies of `POST /secrets/create` and `/configs/create`, and of their updates. Source: Docker
 * Engine API 1.50, `SecretSpec` and `ConfigSpec`.
 */
import * as z from 'zod'
import { SwarmError } from '../../base/errors.ts'
import type { FileSpec } from '../../control/commands/secret-commands.ts'
import { decode } from '../../http/decode.ts'
import { driver, labels } from '../../http/schema-fields.ts'

const text = z.string()

/** Standard Base64 (with `+` and `/`), in which Go clients encode bytes. */
const BASE64 = /^(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$/

export const secretOrConfigBody = z
  .looseObject({
    Name: text,
    Labels: labels,
    Data: text,
    Driver: driver,
    Templating: driver,
  })
  .exactPartial()
  .extend({ Name: text.default('') })

/** A decoded secret or config. `content` is undefined if the body has no data. */
interface DecodedSecretOrConfig {
  readonly spec: FileSpec
  readonly content: Uint8Array | undefined
}

/**
 * Decodes the body of a secret or config.
 * @throws INVALID_ARGUMENT, or UNIMPLEMENTED for a secret that needs a driver plugin
 */
export function decodeSecretOrConfig(value: unknown): DecodedSecretOrConfig {
  const { Name, Labels, Data, Driver, Templating } = decode(secretOrConfigBody, value)
  if (Driver !== undefined) {
    const message = `secret ${Name}: secret drivers are not supported; provide the content instead`
    throw new SwarmError('UNIMPLEMENTED', message)
  }
  return {
    spec: {
      Name,
      ...(Labels === undefined ? {} : { Labels }),
      ...(Templating === undefined ? {} : { Templating: { Name: '', ...Templating } }),
    },
    content: Data === undefined ? undefined : decodeBase64(Data),
  }
}

export const rotationBody = z.union([
  z.strictObject({
    /** The new content, in base64. */
    Data: text,
  }),
  z.strictObject({
    /** The number of the earlier version whose content to use. */
    Version: z.int(),
  }),
])

const namedRotations = z.array(
  z.strictObject({
    /** The name or ID. */
    Name: text,
    /** The new content, in base64. */
    Data: text.optional(),
    /** Instead of `Data`, the number of the earlier version whose content to use. */
    Version: z.int().optional(),
  }),
)

export const jointRotationBody = z.strictObject({
  Secrets: namedRotations.optional(),
  Configs: namedRotations.optional(),
})

/** @throws INVALID_ARGUMENT */
export function decodeRotation(
  value: unknown,
): { readonly content: Uint8Array } | { readonly version: number } {
  const { data: body } = rotationBody.safeParse(value)
  if (body === undefined) {
    throw new SwarmError('INVALID_ARGUMENT', 'request body: expected either Data or Version')
  }
  return 'Data' in body ? { content: decodeBase64(body.Data) } : { version: body.Version }
}

function decodeBase64(data: string): Uint8Array {
  const encoded = data.replaceAll(/[\r\n]/g, '')
  if (BASE64.test(encoded)) return new Uint8Array(Buffer.from(encoded, 'base64'))
  throw new SwarmError('INVALID_ARGUMENT', 'Data: must be base64')
}
