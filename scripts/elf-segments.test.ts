import test from 'ava'
import { LOAD, pageProblems, readSegments, separateProgramHeaders } from './elf-segments.ts'

const KIB = 1024
const BASE = 0x400000
const HEADERS = 0x11000
const NOTE = 0x12000

/** A file laid out as `node --build-sea` does it: variables, program headers, then the note. */
function executable(noteAddress = 0x8000000 + NOTE): Buffer {
  const segments = [
    [6, HEADERS, BASE + HEADERS, 0x100],
    [LOAD, 0, BASE, HEADERS - 0x600],
    [LOAD, HEADERS, BASE + HEADERS, 0x100],
    [LOAD, NOTE, noteAddress, 4],
  ] as const
  const elf = Buffer.alloc(NOTE + 4)
  elf.writeUInt32LE(HEADERS, 32)
  elf.writeUInt16LE(56, 54)
  elf.writeUInt16LE(segments.length, 56)
  for (const [index, [type, offset, address, size]] of segments.entries()) {
    for (const [field, value] of [type, offset, address, address, size, size].entries()) {
      elf.writeUInt32LE(value, HEADERS + index * 56 + field * 8)
    }
  }
  elf.write('note', NOTE)
  return elf
}

test('a segment that shares a page or is misaligned is reported', (t) => {
  t.deepEqual(pageProblems(executable(0x8001000), 4 * KIB), [])
  t.deepEqual(pageProblems(executable(0x8001000), 16 * KIB), [
    'the segment at 0x411000 shares a page with the previous one',
    'the segment at 0x8001000 is misaligned',
  ])
})

test('the program headers move to a page of their own, and nothing else changes its address', (t) => {
  const elf = separateProgramHeaders(executable(), 64 * KIB)
  for (const size of [4, 16, 64]) t.deepEqual(pageProblems(elf, size * KIB), [])
  t.deepEqual(
    readSegments(elf).map(({ offset, address }) => [offset, address]),
    [
      [0x21000, 0x421000],
      [0, BASE],
      [0x21000, 0x421000],
      [0x22000, 0x8012000],
    ],
  )
  t.is(elf.toString('latin1', 0x22000), 'note')
  t.is(separateProgramHeaders(elf, 64 * KIB), elf)
})
