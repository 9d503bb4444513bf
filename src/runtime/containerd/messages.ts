/**
 * The protobuf messages that Skein exchanges with containerd and its shims. Only the fields that
 * Skein uses are listed, and their numbers are the same in containerd 1.6, 1.7 and 2.x. Messages
 * with the same layout share one definition. Source: containerd `api/services/`,
 * `api/runtime/task/` and ttrpc `request.proto`.
 */
import { ProtobufCodec, type MessageTable } from '../../formats/protobuf.ts'

const ID = { id: [1, 'string'] } as const
const PROCESS = { ...ID, execId: [2, 'string'] } as const

const MESSAGES = {
  Empty: {},
  Any: { typeUrl: [1, 'string'], value: [2, 'bytes'] },
  Pair: { key: [1, 'string'], value: [2, 'string'] },
  Filters: { filters: [1, 'string[]'] },

  Container: { ...ID, labels: [2, 'Pair[]'], runtime: [4, 'Runtime'], spec: [5, 'Any'] },
  Runtime: { name: [1, 'string'], options: [2, 'Any'] },
  RuncOptions: { ioUid: [4, 'uint32'], ioGid: [5, 'uint32'] },
  CreateContainer: { container: [1, 'Container'] },
  Containers: { containers: [1, 'Container[]'] },

  Mount: { type: [1, 'string'], source: [2, 'string'], options: [4, 'string[]'] },
  CreateTask: {
    ...ID,
    rootfs: [3, 'Mount[]'],
    stdin: [4, 'string'],
    stdout: [5, 'string'],
    stderr: [6, 'string'],
    terminal: [7, 'bool'],
    runtimePath: [10, 'string'],
  },
  Created: { pid: [2, 'uint32'] },
  Process: PROCESS,
  Started: { pid: [1, 'uint32'] },
  Exited: { exitStatus: [1, 'uint32'] },
  State: { pid: [3, 'uint32'], status: [4, 'uint32'] },
  WrappedState: { process: [1, 'State'] },
  Kill: { ...PROCESS, signal: [3, 'uint32'] },
  Resize: { ...PROCESS, width: [3, 'uint32'], height: [4, 'uint32'] },
  CloseInput: { ...PROCESS, stdin: [3, 'bool'] },
  Update: { ...ID, resources: [2, 'Any'] },
  Exec: {
    ...ID,
    stdin: [2, 'string'],
    stdout: [3, 'string'],
    stderr: [4, 'string'],
    terminal: [5, 'bool'],
    spec: [6, 'Any'],
    execId: [7, 'string'],
  },
  ShimExec: {
    ...PROCESS,
    terminal: [3, 'bool'],
    stdin: [4, 'string'],
    stdout: [5, 'string'],
    stderr: [6, 'string'],
    spec: [7, 'Any'],
  },

  TtrpcRequest: {
    service: [1, 'string'],
    method: [2, 'string'],
    payload: [3, 'bytes'],
    metadata: [5, 'Pair[]'],
  },
  TtrpcResponse: { status: [1, 'Status'], payload: [2, 'bytes'] },
  Status: { code: [1, 'int32'], message: [2, 'string'] },
} as const satisfies MessageTable

export type MessageName = keyof typeof MESSAGES

/** The fields of all responses. A field that a message lacks, or that is zero, may be absent. */
export interface Reply {
  readonly pid?: number
  readonly status?: number
  readonly exitStatus?: number
  readonly process?: Reply
  readonly containers?: readonly { readonly id: string }[]
}

const codec = new ProtobufCodec(MESSAGES)

export function encode(name: MessageName, message: object): Uint8Array {
  return codec.encode(name, message)
}

export function decode<Message = Reply>(name: MessageName, bytes: Uint8Array): Message {
  return codec.decode(name, bytes)
}

/** Wraps a part of the OCI configuration, which containerd expects as JSON. */
export function ociDocument(kind: 'Spec' | 'Process' | 'LinuxResources', json: string): object {
  const typeUrl = `types.containerd.io/opencontainers/runtime-spec/1/${kind}`
  return { typeUrl, value: Buffer.from(json) }
}
