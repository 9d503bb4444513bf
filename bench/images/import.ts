/** How long an archive takes until its files are on the disk: here, and with Debian's own tools. */
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { skeinOk } from '../../scripts/daemon-process.ts'
import { TestSwarm } from '../../cluster-tests/harness/swarm.ts'
import { progress, record } from '../session.ts'
import type { Archive } from './archives.ts'

const SUBNET = 62

/** `skein image load` into a new node. */
async function withSkein({ path }: Archive): Promise<number> {
  await using swarm = new TestSwarm(1, SUBNET)
  await swarm.start()
  const beganMs = performance.now()
  await skeinOk(swarm.node(0), 'image', 'load', '--input', path)
  return performance.now() - beganMs
}

/** `skopeo copy` into an OCI layout, then `umoci unpack` of it. */
function withTools({ path }: Archive): number {
  const directory = mkdtempSync(join(tmpdir(), 'skein-bench-tools-'))
  try {
    const layout = join(directory, 'layout:image')
    const beganMs = performance.now()
    execFileSync('skopeo', ['copy', '--quiet', `oci-archive:${path}`, `oci:${layout}`])
    execFileSync('umoci', ['unpack', '--image', layout, join(directory, 'bundle')])
    return performance.now() - beganMs
  } finally {
    rmSync(directory, { recursive: true })
  }
}

/** Ours as a part of theirs, a round each; the order alternates, the first round does not count. */
export async function measureImport(archive: Archive, rounds: number): Promise<readonly number[]> {
  const ratios: number[] = []
  for (let round = 0; round <= rounds; round += 1) {
    progress(`import, round ${round} of ${rounds}`)
    const early = round % 2 === 0 ? await withSkein(archive) : undefined
    const toolsMs = withTools(archive)
    const skeinMs = early ?? (await withSkein(archive))
    if (round === 0) continue
    record({ what: 'import', round, skeinMs, toolsMs })
    ratios.push(skeinMs / toolsMs)
  }
  return ratios
}
