/** Compares how long Skein and Debian's image tools take to unpack an archive to disk. */
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { skeinOk } from '../../scripts/daemon-process.ts'
import { TestSwarm } from '../../cluster-tests/harness/swarm.ts'
import { progress, record } from '../session.ts'
import type { Archive } from './archives.ts'

const SUBNET = 62

/** Times `skein image load` on a new node. */
async function timeSkein({ path }: Archive): Promise<number> {
  await using swarm = new TestSwarm(1, SUBNET)
  await swarm.start()
  const startMs = performance.now()
  await skeinOk(swarm.node(0), 'image', 'load', '--input', path)
  return performance.now() - startMs
}

/** Times `skopeo copy` to an OCI layout, followed by `umoci unpack`. */
function timeTools({ path }: Archive): number {
  const directory = mkdtempSync(join(tmpdir(), 'skein-bench-tools-'))
  try {
    const layout = join(directory, 'layout:image')
    const startMs = performance.now()
    execFileSync('skopeo', ['copy', '--quiet', `oci-archive:${path}`, `oci:${layout}`])
    execFileSync('umoci', ['unpack', '--image', layout, join(directory, 'bundle')])
    return performance.now() - startMs
  } finally {
    rmSync(directory, { recursive: true })
  }
}

/**
 * Returns, for each round, the ratio of Skein's time to the tools' time. The order alternates
 * between rounds. The first round is a warm-up and is excluded from the results.
 */
export async function measureImport(archive: Archive, rounds: number): Promise<readonly number[]> {
  const ratios: number[] = []
  for (let round = 0; round <= rounds; round += 1) {
    progress(`import, round ${round} of ${rounds}`)
    const skeinFirstMs = round % 2 === 0 ? await timeSkein(archive) : undefined
    const toolsMs = timeTools(archive)
    const skeinMs = skeinFirstMs ?? (await timeSkein(archive))
    if (round === 0) continue
    record({ what: 'import', round, skeinMs, toolsMs })
    ratios.push(skeinMs / toolsMs)
  }
  return ratios
}
