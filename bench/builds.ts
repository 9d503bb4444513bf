/**
 * Times the loop of a developer: change one line of `examples/build`, rebuild it with a warm cache,
 * and redeploy it until the new version answers. Both peers are driven by the docker CLI with its
 * classic builder, in interleaved rounds.
 */
import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { ROOT, run } from '../scripts/daemon-process.ts'
import { makeDemoImage } from '../scripts/make-image.ts'
import { Results, parseComparisonOptions } from './comparison.ts'
import type { Peer } from './peer.ts'
import { progress, record, recordEnvironment, withPeers } from './session.ts'

const PORT = 18_000
/** The pause before each measurement, in which a peer can finish its previous update. */
const REST_MS = 2000

/**
 * The service uses the host's network, because Docker's routing mesh needs IPVS, which not every
 * kernel has.
 */
const STACK = `
version: "3.8"
services:
  web:
    image: greeter:\${TAG}
    environment: {PORT: ${PORT}}
    networks: [host]
    deploy: {update_config: {monitor: 1s}}
networks:
  host: {external: true}
`

/** Requests the URL in `$1` every 20 ms until the answer starts with `$2`. */
const PROBE = `until busybox wget -q -O - "$1" 2>/dev/null | grep -q "^$2 "; do sleep 0.02; done`

/** A copy of the example, and the peer that builds and runs it. */
class Project {
  readonly peer: Peer
  readonly #source: string

  constructor(peer: Peer) {
    this.peer = peer
    this.#source = join(peer.directory, 'greeter')
  }

  async setUp(): Promise<void> {
    cpSync(join(ROOT, 'examples/build'), this.#source, { recursive: true })
    writeFileSync(join(this.#source, 'stack.yml'), STACK)
    // Docker's classic builder does not define BUILDPLATFORM.
    this.edit('Dockerfile', '--platform=$BUILDPLATFORM ', '')
    const output = join(this.peer.directory, 'hello.tar')
    await makeDemoImage({ output, tag: 'hello:1' })
    await this.peer.client.loadImage(readFileSync(output))
  }

  edit(file: string, before: string | RegExp, after: string): void {
    const path = join(this.#source, file)
    writeFileSync(path, readFileSync(path, 'utf8').replace(before, after))
  }

  build(version: string): Promise<void> {
    return this.#run('docker', ['build', '--tag', `greeter:${version}`, this.#source])
  }

  /** Each version has its own tag, because Docker has no digest for an image that it has built. */
  async deploy(version: string): Promise<void> {
    const file = join(this.#source, 'stack.yml')
    const flags = ['--detach', '--resolve-image', 'never', '--compose-file', file]
    await this.#run('docker', ['stack', 'deploy', ...flags, 'greeter'], { TAG: version })
    const probe = ['sh', '-c', PROBE, 'sh', `http://127.0.0.1:${PORT}/`, version]
    await this.#run('nsenter', ['--net', '--target', String(this.peer.pid()), ...probe])
  }

  async #run(program: string, args: readonly string[], extra = {}): Promise<void> {
    const { name, directory } = this.peer
    const host = `unix://${join(directory, `${name}.sock`)}`
    const env = { DOCKER_HOST: host, DOCKER_BUILDKIT: '0', ...extra }
    const { code, stdout, stderr } = await run(program, args, { env })
    if (code !== 0) throw new Error(`${name}: ${program} ${args.join(' ')}:\n${stdout}${stderr}`)
  }
}

async function timeMs(work: () => Promise<void>): Promise<number> {
  const startMs = performance.now()
  await work()
  return performance.now() - startMs
}

async function measure(project: Project, version: string): Promise<Record<string, number>> {
  project.edit('greeter.sh', /^greeting=.*/m, `greeting='${version}'`)
  await sleep(REST_MS)
  const buildMs = await timeMs(() => project.build(version))
  const deployMs = await timeMs(() => project.deploy(version))
  await sleep(REST_MS)
  return {
    'Rebuild after a one-line change': buildMs,
    'Redeploy until the new version answers': deployMs,
    'Rebuild and redeploy': buildMs + deployMs,
    'Rebuild without a change': await timeMs(() => project.build(version)),
  }
}

const { peers: names, program, count } = parseComparisonOptions({ rounds: '7' })
await withPeers(program, async (start) => {
  const projects: Project[] = []
  for (const name of names) projects.push(new Project(await start(name)))
  for (const project of projects) await project.setUp()
  await recordEnvironment(projects.map(({ peer }) => peer))
  const results = new Results()
  // Round 0 fills the caches and is not counted.
  for (let round = 0; round <= count('rounds'); round += 1) {
    progress(`round ${round}`)
    for (const project of round % 2 === 1 ? projects : projects.toReversed()) {
      const times = await measure(project, `v${round}`)
      for (const [what, ms] of round === 0 ? [] : Object.entries(times)) {
        record({ peer: project.peer.name, what, ms })
        results.add(what, project.peer.name, ms)
      }
    }
  }
  process.stdout.write(`\n${results.table(names, { divisor: 1000, unit: 's' })}\n`)
})
