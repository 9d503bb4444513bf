/**
 * The bodies of `POST /secrets/create` and `/configs/create`, and of their updates. Source: Docker
 * Engine API 1.50, `SecretSpec` and `ConfigSpec`.
 */
import { z } from 'zod'
import { SwarmError } from '../../base/errors.ts'
import type { FileSpec } from '../../control/commands/secret-commands.ts'
import { decode } from '../http/decode.ts'
import { driver, labels } from '../http/schema-fields.ts'

const text = z.string()

/** Base64 of the alphabet with `+` and `/`, as Go's clients write bytes. */
const BASE64 = /^(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$/

/** What clients send of a secret or config. */
export const fileBody = z
  .looseObject({
    Name: text,
    Labels: labels,
    Data: text,
    Driver: driver,
    Templating: driver,
  })
  .exactPartial()
  .extend({ Name: text.default('') })

/** A secret or config as a client wants it; `content` is undefined when the body has none. */
interface SentFile {
  readonly spec: FileSpec
  readonly content: Uint8Array | undefined
}

/** @throws INVALID_ARGUMENT; UNIMPLEMENTED for a secret that a plugin would have to keep */
export function decodeFile(value: unknown): SentFile {
  const { Name, Labels, Data, Driver, Templating } = decode(fileBody, value)
  if (Driver !== undefined) {
    const message = `secret ${Name}: secret drivers are not supported; give its content instead`
    throw new SwarmError('UNIMPLEMENTED', message)
  }
  return {
    spec: {
      Name,
      ...(Labels === undefined ? {} : { Labels }),
      ...(Templating === undefined ? {} : { Templating: { Name: '', ...Templating } }),
    },
    content: Data === undefined ? undefined : bytesOf(Data),
  }
}

function bytesOf(data: string): Uint8Array {
  const encoded = data.replaceAll(/[\r\n]/g, '')
  if (BASE64.test(encoded)) return new Uint8Array(Buffer.from(encoded, 'base64'))
  throw new SwarmError('INVALID_ARGUMENT', 'Data: must be base64')
}
