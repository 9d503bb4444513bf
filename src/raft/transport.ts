/** Entry point for custom transports: the interfaces and the wire codec. */
export {
  decodeMessages,
  decodeTransferHeader,
  encodeMessages,
  encodeTransferHeader,
} from './runtime/wire/codec.ts'
export type {
  Server,
  ServerId,
  SnapshotOffer,
  SnapshotTransfer,
  Transport,
  TransportHandler,
} from './runtime/interfaces.ts'
export type { EntryId } from './core/log/entry.ts'
export type { Message } from './core/message.ts'
export { TcpTransport } from './transport/tcp-transport.ts'
export type { TcpTransportComponents, TcpTransportOptions } from './transport/tcp-transport.ts'
export type { TlsSettings } from './transport/tcp-tls.ts'
