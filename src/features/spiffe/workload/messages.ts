/**
 * The protobuf messages of the Workload API. A map is declared as the list of entries that encodes
 * it. Source: SPIFFE `standards/SPIFFE_Workload_API.md` and `google/protobuf/struct.proto`.
 */
import { ProtobufCodec } from '../../../formats/protobuf.ts'
import { isRecord } from '../../../store/plain-value.ts'

export const messages = new ProtobufCodec({
  X509Response: { svids: [1, 'X509Svid[]'] },
  X509Svid: {
    spiffeId: [1, 'string'],
    certificate: [2, 'bytes'],
    privateKey: [3, 'bytes'],
    bundle: [4, 'bytes'],
  },
  X509Bundles: { bundles: [2, 'Bundle[]'] },
  JwtBundles: { bundles: [1, 'Bundle[]'] },
  Bundle: { trustDomainId: [1, 'string'], content: [2, 'bytes'] },

  JwtRequest: { audience: [1, 'string[]'], spiffeId: [2, 'string'] },
  JwtResponse: { svids: [1, 'JwtSvid[]'] },
  JwtSvid: { spiffeId: [1, 'string'], token: [2, 'string'] },
  ValidateRequest: { audience: [1, 'string'], token: [2, 'string'] },
  ValidateResponse: { spiffeId: [1, 'string'], claims: [2, 'Struct'] },

  Struct: { fields: [1, 'Field[]'] },
  Field: { key: [1, 'string'], value: [2, 'Value'] },
  List: { values: [1, 'Value[]'] },
  Value: {
    nothing: [1, 'int32'],
    number: [2, 'double'],
    string: [3, 'string'],
    boolean: [4, 'bool'],
    struct: [5, 'Struct'],
    list: [6, 'List'],
  },
})

export type MessageName = Parameters<typeof messages.encode>[0]

/** Converts a JSON object to a `Struct`. */
export function toStruct(object: object): object {
  return { fields: Object.entries(object).map(([key, value]) => ({ key, value: toValue(value) })) }
}

function toValue(value: unknown): object {
  if (value === null) return { nothing: 0 }
  if (Array.isArray(value)) return { list: { values: value.map(toValue) } }
  return isRecord(value) ? { struct: toStruct(value) } : { [typeof value]: value }
}
