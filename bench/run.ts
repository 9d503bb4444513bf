/**
 * Times `docker run --rm IMAGE true` from the start of the docker CLI until it exits. The peers use
 * the same image and run in interleaved rounds.
 */
import { join } from 'node:path'
import { run } from '../scripts/daemon-process.ts'
import { Results, parseComparisonOptions } from './comparison.ts'
import { BENCH_IMAGE } from './image.ts'
import type { Peer } from './peer.ts'
import { progress, record, recordEnvironment, withPeers } from './session.ts'

/**
 * The network modes to measure. For a given peer, the mode has the largest effect on the result.
 */
const NETWORKS = ['bridge', 'none'] as const

async function runOnce(peer: Peer, network: string): Promise<number> {
  const host = `unix://${join(peer.directory, `${peer.name}.sock`)}`
  const args = ['--host', host, 'run', '--rm', '--network', network, BENCH_IMAGE, 'true']
  const startMs = performance.now()
  const { code, stderr } = await run('docker', args)
  if (code !== 0) throw new Error(`${peer.name}: docker ${args.join(' ')}: ${stderr}`)
  return performance.now() - startMs
}

const { peers: names, program, count } = parseComparisonOptions({ rounds: '10' })
const rounds = count('rounds')
await withPeers(program, async (start) => {
  const peers: Peer[] = []
  for (const name of names) peers.push(await start(name))
  await recordEnvironment(peers)
  const results = new Results()
  // Round 0 warms the caches and is not counted.
  for (let round = 0; round <= rounds; round += 1) {
    progress(`round ${round}`)
    for (const peer of round % 2 === 1 ? peers : peers.toReversed()) {
      for (const network of NETWORKS) {
        const ms = await runOnce(peer, network)
        if (round === 0) continue
        const what = `docker run, network ${network}`
        record({ peer: peer.name, what, ms })
        results.add(what, peer.name, ms)
      }
    }
  }
  process.stdout.write(`\n${results.table(names, { divisor: 1, unit: 'ms' })}\n`)
})
