/** Encodes and decodes protobuf messages that are declared in a table instead of a .proto file. */
import protobuf from 'protobufjs/light.js'

/** A field's number and type. `[]` marks a repeated field. */
type Fields = Readonly<Record<string, readonly [number, string]>>

export type MessageTable<Name extends string = string> = Readonly<Record<Name, Fields>>

export class ProtobufCodec<Name extends string> {
  readonly #root = new protobuf.Root()

  constructor(messages: MessageTable<Name>) {
    for (const [name, fields] of Object.entries<Fields>(messages)) {
      const message = new protobuf.Type(name)
      for (const [field, [number, type]] of Object.entries(fields)) {
        const rule = type.endsWith('[]') ? 'repeated' : 'optional'
        message.add(new protobuf.Field(field, number, type.replace('[]', ''), rule))
      }
      this.#root.add(message)
    }
  }

  encode(name: Name, message: object): Uint8Array {
    return this.#root.lookupType(name).encode(message).finish()
  }

  /** A field that the message lacks, or that is zero, may be absent. @throws if it is malformed */
  decode<Message>(name: Name, bytes: Uint8Array): Message {
    const type = this.#root.lookupType(name)
    return type.toObject(type.decode(bytes)) as Message
  }
}
