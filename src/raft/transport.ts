/** raft-ts for who writes a transport: the port, and the bytes that travel. */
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
} from './runtime/ports.ts'
export type { EntryId } from './core/log/entry.ts'
export type { Message } from './core/message.ts'
export { TcpTransport } from './transport/tcp-transport.ts'
export type { TcpTransportComponents, TcpTransportOptions } from './transport/tcp-transport.ts'
export type { TlsSettings } from './transport/tcp-tls.ts'
