/** Feeds the `cp` archive reader more entries than it allows, and prints how many it accepted. */
import { BLOCK_BYTES } from '../../src/formats/tar/tar-header.ts'
import { buildTar } from '../../src/image/testing/image-fixtures.ts'
import { createCopyReader } from '../../src/containers/tar-in.ts'

const header = buildTar([{ path: 'd', type: 'directory' }]).subarray(0, BLOCK_BYTES)
const reader = createCopyReader()
let accepted = 0
try {
  for (let sent = 0; sent <= 1_000_000; sent += 1) {
    for (const { type } of reader.push(header)) if (type === 'entry') accepted += 1
  }
} finally {
  process.stdout.write(String(accepted))
}
