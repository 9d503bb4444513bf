/**
 * Replaces the BPF program with which cgroup v2 decides on access to devices. Source: bpf(2), and
 * `struct bpf_cgroup_dev_ctx` and `union bpf_attr` in the kernel's `include/uapi/linux/bpf.h`.
 */
import { closeSync, openSync } from 'node:fs'
import { getSystemErrorName } from 'node:util'
import koffi from 'koffi'
import { SwarmError } from '../../base/errors.ts'
import type { DeviceRule } from '../oci/devices.ts'

/** Skein runs on amd64 and arm64, which are both little-endian. */
const SYS_BPF = process.arch === 'x64' ? 321 : 280
const COMMANDS = { load: 5, attach: 8, detach: 9, open: 13, query: 16 } as const
const PROGRAM_TYPE = 15
const ATTACH_TYPE = 6
const ALLOW_MULTI = 2
/** The kernel's limit on the programs of one cgroup. */
const PROGRAMS_MAX = 64
/** Enough for the fields of `union bpf_attr` that the kernel writes back. */
const ATTRIBUTE_WORDS = 64

const LOAD_WORD = 0x61
const LOAD_HALF_WORD = 0x69
const MOVE = 0xb7
const JUMP_IF_DIFFERENT = 0x55
const JUMP_IF_ANY_BIT = 0x45
const EXIT = 0x95
const REGISTER = { result: 0, context: 1, field: 2 } as const
/** The bits of `BPF_DEVCG_ACC_*`. */
const ACCESS_BITS = { m: 1, r: 2, w: 4 } as const

const syscall = koffi
  .load(null)
  .func('long syscall(long number, long command, void *values, size_t size)')

/**
 * Makes the cgroup allow exactly what `rules` allow. An access must pass every attached program, so
 * an interrupted call never grants too much.
 * @throws RUNTIME_FAILED
 */
export function replaceDeviceFilter(cgroupPath: string, rules: readonly DeviceRule[]): void {
  using held = new DisposableStack()
  const cgroup = held.adopt(openSync(cgroupPath, 'r'), closeSync)
  const ids = new Uint32Array(PROGRAMS_MAX)
  bpf('query', [cgroup, ATTACH_TYPE, 0, 0, ids, ids.length])
  const previous = [...ids]
    .filter((id) => id !== 0)
    .map((id) => held.adopt(bpf('open', [id]), closeSync))
  // The runtime has not restricted this container's devices.
  if (previous.length === 0) return
  const code = Uint32Array.from([...rules.flatMap(compileRule), ...verdict(0)].flat())
  const emptyLicence = new Uint32Array(1)
  const program = bpf('load', [PROGRAM_TYPE, code.length / 2, code, emptyLicence])
  bpf('attach', [cgroup, held.adopt(program, closeSync), ATTACH_TYPE, ALLOW_MULTI])
  for (const old of previous) bpf('detach', [cgroup, old, ATTACH_TYPE])
}

/** The opcode, registers and offset, and then the immediate value. */
type Instruction = readonly [number, number]

/** Each test loads a field of the request, and jumps to the next rule if it does not match. */
function compileRule({ type, major, minor, access }: DeviceRule): Instruction[] {
  const forbidden = Object.entries(ACCESS_BITS)
    .filter(([letter]) => !access.includes(letter))
    .reduce((bits, [, bit]) => bits | bit, 0)
  const tests = [
    { load: LOAD_HALF_WORD, offset: 0, jump: JUMP_IF_DIFFERENT, value: type === 'b' ? 1 : 2 },
    { load: LOAD_HALF_WORD, offset: 2, jump: JUMP_IF_ANY_BIT, value: forbidden || undefined },
    { load: LOAD_WORD, offset: 4, jump: JUMP_IF_DIFFERENT, value: major },
    { load: LOAD_WORD, offset: 8, jump: JUMP_IF_DIFFERENT, value: minor },
  ]
  const code = verdict(1)
  for (const { load, offset, jump, value } of tests.toReversed()) {
    if (value === undefined) continue
    code.unshift(
      [load | (REGISTER.field << 8) | (REGISTER.context << 12) | (offset << 16), 0],
      [jump | (REGISTER.field << 8) | (code.length << 16), value],
    )
  }
  return code
}

function verdict(result: 0 | 1): Instruction[] {
  return [
    [MOVE | (REGISTER.result << 8), result],
    [EXIT, 0],
  ]
}

/** In `fields`, a number fills 32 bits, and an array is passed as a pointer of 64 bits. */
function bpf(command: keyof typeof COMMANDS, fields: readonly (number | Uint32Array)[]): number {
  const words = fields.flatMap((field) => {
    if (typeof field === 'number') return [field]
    // Unlike a small typed array, an ArrayBuffer is never moved by the garbage collector.
    const address = koffi.address(field.buffer)
    return [Number(BigInt.asUintN(32, address)), Number(address >> 32n)]
  })
  const values = new Uint32Array(ATTRIBUTE_WORDS)
  values.set(words)
  const result = Number(syscall(SYS_BPF, COMMANDS[command], values, values.byteLength))
  if (result >= 0) return result
  const reason = getSystemErrorName(-koffi.errno())
  throw new SwarmError('RUNTIME_FAILED', `cannot ${command} the cgroup's device filter: ${reason}`)
}
