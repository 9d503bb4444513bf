/** Makes an image from the `traefik` binary on the PATH, because no registry is reachable. */
import { existsSync, globSync, realpathSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { run, skeinOk } from '../../scripts/daemon-process.ts'
import type { TestSwarm } from './swarm.ts'

/** Imports `traefik:v3.7` into the first node. Requires the prerequisite `traefik`. */
export async function importTraefik(swarm: TestSwarm): Promise<void> {
  const traefik = (process.env['PATH'] ?? '')
    .split(':')
    .map((directory) => join(directory, 'traefik'))
    .find((path) => existsSync(path))
  const archive = join(swarm.directory, 'traefik.tar')
  const folder = dirname(realpathSync(traefik ?? ''))
  // The binary uses no shared libraries, but it is position-independent and so needs the loader.
  const loader = globSync('lib{,64}/ld-linux*', { cwd: '/' })
  const files = ['-C', folder, 'traefik', '-C', '/', ...loader]
  const { code, stderr } = await run('tar', ['--dereference', '-cf', archive, ...files])
  if (code !== 0) throw new Error(`tar: ${stderr}`)
  const entrypoint = ['--change', 'ENTRYPOINT ["/traefik"]']
  await skeinOk(swarm.node(0), 'image', 'import', ...entrypoint, archive, 'traefik:v3.7')
}
