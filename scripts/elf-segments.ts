/**
 * Reads and adjusts the segments of a 64-bit, little-endian ELF file. The kernel maps segments in
 * whole pages, so where two of them share a page, the later one replaces part of the earlier one.
 * Source: elf(5).
 */
export const LOAD = 1
export const DYNAMIC = 2
const PROGRAM_HEADERS = 6

/** Positions of fields in the file header, a program header and a section header. */
const FILE = {
  segments: 32,
  sections: 40,
  segmentBytes: 54,
  segmentCount: 56,
  sectionBytes: 58,
  sectionCount: 60,
}
const SEGMENT = { flags: 4, offset: 8, address: 16, physical: 24, size: 32, memorySize: 40 }
const SECTION_OFFSET = 24

export interface Segment {
  /** The position of the segment's program header in the file. */
  readonly header: number
  readonly type: number
  readonly flags: number
  readonly offset: number
  readonly address: number
  /** Size in the file. */
  readonly size: number
  readonly memorySize: number
}

export function readSegments(elf: Buffer): Segment[] {
  return Array.from({ length: elf.readUInt16LE(FILE.segmentCount) }, (_, index) => {
    const header = readU64(elf, FILE.segments) + index * elf.readUInt16LE(FILE.segmentBytes)
    return {
      header,
      type: elf.readUInt32LE(header),
      flags: elf.readUInt32LE(header + SEGMENT.flags),
      offset: readU64(elf, header + SEGMENT.offset),
      address: readU64(elf, header + SEGMENT.address),
      size: readU64(elf, header + SEGMENT.size),
      memorySize: readU64(elf, header + SEGMENT.memorySize),
    }
  })
}

/** Lists the reasons why the file cannot be mapped correctly with pages of this size. */
export function pageProblems(elf: Buffer, pageBytes: number): string[] {
  const loaded = readSegments(elf).filter(({ type }) => type === LOAD)
  return loaded.flatMap((segment, index) => {
    const subject = `the segment at 0x${segment.address.toString(16)}`
    if ((segment.address - segment.offset) % pageBytes !== 0) return `${subject} is misaligned`
    const isShared = sharesPage(loaded[index - 1], segment, pageBytes)
    return isShared ? `${subject} shares a page with the previous one` : []
  })
}

/**
 * `node --build-sea` moves the program headers to a read-only segment of their own, on the first
 * 4 KiB boundary after Node's variables. If that is in the same page as the variables, this returns
 * a copy in which the segment comes one page later. Its position in the file moves equally far,
 * because Linux before 5.18 derives the address of the headers from that position.
 */
export function separateProgramHeaders(elf: Buffer, pageBytes: number): Buffer {
  const start = readU64(elf, FILE.segments)
  const loaded = readSegments(elf).filter(({ type }) => type === LOAD)
  const index = loaded.findIndex(({ offset }) => offset === start)
  const holder = loaded[index]
  if (holder === undefined || !sharesPage(loaded[index - 1], holder, pageBytes)) return elf
  const result = Buffer.concat([
    elf.subarray(0, start),
    Buffer.alloc(pageBytes),
    elf.subarray(start),
  ])
  const advance = (at: number): void => {
    result.writeBigUInt64LE(BigInt(readU64(result, at) + pageBytes), at)
  }
  const advanceOffset = (at: number): void => {
    if (readU64(result, at) >= start) advance(at)
  }
  for (const field of [FILE.segments, FILE.sections]) advanceOffset(field)
  for (const { header, type, offset } of readSegments(result)) {
    advanceOffset(header + SEGMENT.offset)
    if (offset !== start || (type !== LOAD && type !== PROGRAM_HEADERS)) continue
    for (const field of [SEGMENT.address, SEGMENT.physical]) advance(header + field)
  }
  for (let section = 0; section < result.readUInt16LE(FILE.sectionCount); section += 1) {
    const header = readU64(result, FILE.sections) + section * result.readUInt16LE(FILE.sectionBytes)
    advanceOffset(header + SECTION_OFFSET)
  }
  return result
}

function sharesPage(previous: Segment | undefined, next: Segment, pageBytes: number): boolean {
  const firstPage = next.address - (next.address % pageBytes)
  return previous !== undefined && previous.address + previous.memorySize > firstPage
}

export function readU64(elf: Buffer, at: number): number {
  return Number(elf.readBigUInt64LE(at))
}
