/** Decodes the records that `native/bpf/trace.c` writes. */
import ipaddr from 'ipaddr.js'
import type { TraceEvent } from './api-types.ts'
import { wallTimeText } from '../../base/clock.ts'

export const TASK_ID_BYTES = 40
const COMMAND_BYTES = 16
const PATH_BYTES = 256
const ARGS_BYTES = 2048

/** The offsets of the fields of `struct header`, and of the rest of the record. */
const AT = { kind: 8, slot: 12, pid: 16, parent: 20, uid: 24, task: 32, command: 72, body: 88 }

const KINDS = { exec: 1, connect: 2 } as const

const PROTOCOLS: Readonly<Record<number, string>> = { 1: 'icmp', 6: 'tcp', 17: 'udp', 58: 'icmp' }

/** @param bootWallMs the wall time at which the kernel's monotonic clock was zero */
export function decodeRecord(record: Buffer, bootWallMs: number): TraceEvent {
  const header = {
    Time: wallTimeText(bootWallMs + Number(record.readBigUInt64LE(0)) / 1e6),
    TaskID: cString(record, AT.task, TASK_ID_BYTES).toString(),
    Slot: record.readUInt32LE(AT.slot),
    PID: record.readUInt32LE(AT.pid),
    ParentPID: record.readUInt32LE(AT.parent),
    UID: record.readUInt32LE(AT.uid),
    Command: cString(record, AT.command, COMMAND_BYTES).toString(),
  }
  const kind = record.readUInt32LE(AT.kind)
  const body = record.subarray(AT.body)
  if (kind === KINDS.exec) return { Type: 'exec', ...header, ...decodeProgram(body) }
  if (kind === KINDS.connect) return { Type: 'connect', ...header, ...decodeDestination(body) }
  return { Type: 'oom', ...header }
}

function decodeProgram(body: Buffer): { Path: string; Args: string[]; Truncated: boolean } {
  const argsBytes = body.readUInt32LE(0)
  const path = cString(body, 4, PATH_BYTES)
  const start = 4 + PATH_BYTES
  const Args = body.toString('utf8', start, start + Math.min(argsBytes, ARGS_BYTES)).split('\0')
  // Every complete argument ends with a NUL.
  if (Args.at(-1) === '') Args.pop()
  // A size of 0 means that the arguments could not be read.
  const Truncated = argsBytes === 0 || argsBytes > ARGS_BYTES || path.length === PATH_BYTES - 1
  return { Path: path.toString(), Args, Truncated }
}

function decodeDestination(body: Buffer): { Protocol: string; Address: string; Port: number } {
  const protocol = body.readUInt8(0)
  const bytes = body.subarray(4, body.readUInt8(1) === 4 ? 8 : 20)
  const address = ipaddr.fromByteArray([...bytes])
  // Programs such as Java reach IPv4 addresses through IPv6 sockets.
  const isMapped = address instanceof ipaddr.IPv6 && address.isIPv4MappedAddress()
  return {
    Protocol: PROTOCOLS[protocol] ?? String(protocol),
    Address: (isMapped ? address.toIPv4Address() : address).toString(),
    Port: body.readUInt16BE(2),
  }
}

function cString(bytes: Buffer, offset: number, sizeBytes: number): Buffer {
  const field = bytes.subarray(offset, offset + sizeBytes)
  const end = field.indexOf(0)
  return end === -1 ? field : field.subarray(0, end)
}
