/**
 * Removes the Node binary's dependency on libatomic, which few systems have installed. Node uses
 * only one libatomic function, `__atomic_compare_exchange`, and always on 8-byte values. This
 * module patches an implementation into the unused end of the binary's last code page.
 */
import { DYNAMIC, LOAD, readSegments, readU64, type Segment } from './elf-segments.ts'

const EXECUTABLE = 1
/** Tags of entries in the dynamic section. */
const [NEEDED, STRTAB, SYMTAB, JMPREL, JMPREL_SIZE, VERNEED] = [1, 5, 6, 23, 2, 0x6ffffffe]

interface Architecture {
  /** The RELATIVE relocation type, which adds a constant to the program's load address. */
  readonly relative: bigint
  readonly code: Buffer
}

/** Keyed by the ELF header's `e_machine`. */
const ARCHITECTURES: Readonly<Record<number, Architecture | undefined>> = {
  // x64
  62: {
    relative: 8n,
    code: bytes(
      // cmp $8,%rdi; jne 1f; mov (%rdx),%rax; mov (%rcx),%rcx; lock cmpxchg %rcx,(%rsi); je 2f
      '4883ff08 7513 488b02 488b09 f0480fb10e 7403',
      // mov %rax,(%rdx); 2: sete %al; ret; 1: ud2
      '488902 0f94c0 c3 0f0b',
    ),
  },
  // arm64
  183: {
    relative: 1027n,
    code: bytes(
      // cmp x0, #8; b.ne 1f; ldr x4, [x2]; ldr x5, [x3]
      '1f2000f1 c1010054 440040f9 650040f9',
      // 2: ldaxr x6, [x1]; cmp x6, x4; b.ne 3f; stlxr w7, x5, [x1]; cbnz w7, 2b; mov w0, #1; ret
      '26fc5fc8 df0004eb a1000054 25fc07c8 87ffff35 20008052 c0035fd6',
      // 3: clrex; str x6, [x2]; mov w0, #0; ret; 1: udf #0
      '5f3f03d5 460000f9 00008052 c0035fd6 00000000',
    ),
  },
}

function bytes(...hexadecimal: readonly string[]): Buffer {
  return Buffer.from(hexadecimal.join('').replaceAll(' ', ''), 'hex')
}

/**
 * Patches the binary in `elf` in place.
 * @throws if it does not have the expected layout
 */
export function removeLibatomic(elf: Buffer): void {
  const { relative, code: body } = required(
    ARCHITECTURES[elf.readUInt16LE(18)],
    'supported architecture',
  )
  const segments = readSegments(elf)
  const fileOffset = (address: number): number => {
    const segment = required(
      segments.find((item) => item.type === LOAD && isInSegment(address, item)),
      `address ${address}`,
    )
    return segment.offset + address - segment.address
  }
  const dynamic = required(
    segments.find(({ type }) => type === DYNAMIC),
    'dynamic section',
  )
  const entries = Array.from({ length: dynamic.size / 16 }, (_, index) => {
    const at = dynamic.offset + index * 16
    return { at, tag: readU64(elf, at), value: readU64(elf, at + 8) }
  })
  const value = (tag: number): number =>
    required(
      entries.find((item) => item.tag === tag),
      `entry ${tag}`,
    ).value
  const stringAt = (offset: number): string => {
    const from = fileOffset(value(STRTAB)) + offset
    return elf.toString('latin1', from, elf.indexOf(0, from))
  }
  const findLibraryEntry = (name: string): (typeof entries)[number] =>
    required(
      entries.find((item) => item.tag === NEEDED && stringAt(item.value) === name),
      name,
    )

  // Write the function into the padding after the code segment.
  const code = required(
    segments.find((item) => item.type === LOAD && (item.flags & EXECUTABLE) !== 0),
    'code',
  )
  const freeOffset = Math.ceil((code.offset + code.size) / 16) * 16
  const isFree = elf.subarray(freeOffset, freeOffset + body.length).every((byte) => byte === 0)
  if (!isFree || (freeOffset % 4096) + body.length > 4096)
    throw new Error('no space for the function after the code segment')
  body.copy(elf, freeOffset)

  // Replace the symbol lookup with a relocation to the function's address.
  const first = fileOffset(value(JMPREL))
  const relocations = Array.from(
    { length: value(JMPREL_SIZE) / 24 },
    (_, index) => first + index * 24,
  )
  const call = required(
    relocations.find((at) => {
      const symbol = fileOffset(value(SYMTAB)) + elf.readUInt32LE(at + 12) * 24
      return stringAt(elf.readUInt32LE(symbol)) === '__atomic_compare_exchange'
    }),
    '__atomic_compare_exchange',
  )
  elf.writeBigUInt64LE(relative, call + 8)
  elf.writeBigUInt64LE(BigInt(freeOffset - code.offset + code.address), call + 16)

  // Redirect libatomic's entry and its version requirement to libc, which is needed anyway.
  const atomic = findLibraryEntry('libatomic.so.1')
  elf.writeBigUInt64LE(BigInt(findLibraryEntry('libc.so.6').value), atomic.at + 8)
  const findVersionNeed = (name: string): number => {
    let at = fileOffset(value(VERNEED))
    while (stringAt(elf.readUInt32LE(at + 4)) !== name) {
      const next = elf.readUInt32LE(at + 12)
      if (next === 0) throw new Error(`versions of ${name}: not found`)
      at += next
    }
    return at
  }
  const [from, to] = [findVersionNeed('libc.so.6'), findVersionNeed('libatomic.so.1')]
  elf.copy(elf, to + 4, from + 4, from + 8)
  const [libcVersion, atomicVersion] = [from, to].map((at) => at + elf.readUInt32LE(at + 8)) as [
    number,
    number,
  ]
  // Copy the version's hash and name. Its flags and version index are unchanged.
  elf.copy(elf, atomicVersion, libcVersion, libcVersion + 4)
  elf.copy(elf, atomicVersion + 8, libcVersion + 8, libcVersion + 12)
}

function isInSegment(address: number, segment: Segment): boolean {
  return address >= segment.address && address < segment.address + segment.size
}

function required<T>(value: T | undefined, name: string): T {
  if (value === undefined) throw new Error(`${name}: not found`)
  return value
}
