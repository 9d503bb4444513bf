/**
 * How long `docker run --rm IMAGE true` takes, by the docker CLI, from its start until its end: for
 * each peer in interleaved rounds of the same run, with the same image.
 */
import { join } from 'node:path'
import { run } from '../scripts/daemon-process.ts'
import { Results, readComparison } from './comparison.ts'
import { BENCH_IMAGE } from './image.ts'
import type { Peer } from './peer.ts'
import { progress, record, recordSetting, withPeers } from './session.ts'

/** What a container is connected to makes most of the difference between two runs of one peer. */
const NETWORKS = ['bridge', 'none'] as const

async function runOnce(peer: Peer, network: string): Promise<number> {
  const host = `unix://${join(peer.directory, `${peer.name}.sock`)}`
  const words = ['--host', host, 'run', '--rm', '--network', network, BENCH_IMAGE, 'true']
  const beganMs = performance.now()
  const { code, stderr } = await run('docker', words)
  if (code !== 0) throw new Error(`${peer.name}: docker ${words.join(' ')}: ${stderr}`)
  return performance.now() - beganMs
}

const { peers: names, count } = readComparison({ rounds: '10' })
const rounds = count('rounds')
await withPeers(async (start) => {
  const peers: Peer[] = []
  for (const name of names) peers.push(await start(name))
  await recordSetting(peers)
  const results = new Results()
  // The first of each finds nothing in any cache.
  for (let round = 0; round <= rounds; round += 1) {
    progress(`round ${round}`)
    for (const peer of round % 2 === 1 ? peers : peers.toReversed()) {
      for (const network of NETWORKS) {
        const ms = await runOnce(peer, network)
        if (round === 0) continue
        const what = `run --rm, network ${network}`
        record({ peer: peer.name, what, ms })
        results.add(what, peer.name, ms)
      }
    }
  }
  process.stdout.write(`\n${results.table(names, { divisor: 1, unit: 'ms' })}\n`)
})
