/**
 * Manages the peers and output of a benchmark run. Peers are started once and measured in
 * interleaved rounds. Measurements (as JSON lines) and the table go to standard output, and
 * progress goes to standard error. Peers are stopped and cleaned up however the run ends.
 */
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { cpus, tmpdir, totalmem } from 'node:os'
import { join } from 'node:path'
import { startDocker } from './docker-peer.ts'
import type { Peer, PeerName } from './peer.ts'
import { startSkein } from './skein-peer.ts'

/** `env` holds additional settings for Skein's daemon. */
type StartPeer = (name: PeerName, env?: Readonly<Record<string, string>>) => Promise<Peer>

/**
 * Runs `work` with a function that starts peers in a temporary directory, then stops them all.
 * `program` is the path of the Skein program.
 */
export async function withPeers(
  program: string,
  work: (start: StartPeer) => Promise<void>,
): Promise<void> {
  const parent = mkdtempSync(join(tmpdir(), 'skein-bench-'))
  const started = new Set<Peer>()
  const stopAll = async (): Promise<void> => {
    for (const peer of started) {
      progress(`stopping ${peer.name}`)
      await peer.stop()
    }
    rmSync(parent, { recursive: true, force: true })
  }
  const onSignal = (): void => {
    void stopAll().finally(() => process.exit(130))
  }
  process.once('SIGINT', onSignal).once('SIGTERM', onSignal)
  try {
    await work(async (name, env = {}) => {
      progress(`starting ${name}`)
      const peer = await (name === 'skein'
        ? startSkein(parent, { program, env })
        : startDocker(parent))
      started.add(peer)
      return {
        ...peer,
        async stop() {
          started.delete(peer)
          await peer.stop()
        },
      }
    })
  } finally {
    process.off('SIGINT', onSignal).off('SIGTERM', onSignal)
    await stopAll()
  }
}

/** Writes one line of progress. */
export function progress(text: string): void {
  process.stderr.write(`bench: ${text}\n`)
}

/** Writes one measurement as a JSON line. */
export function record(measurement: object): void {
  process.stdout.write(`${JSON.stringify(measurement)}\n`)
}

/** Records the context needed to interpret the results: machine, versions, commit and date. */
export async function recordEnvironment(peers: readonly Peer[]): Promise<void> {
  const versions: Record<string, string> = {}
  for (const peer of peers) versions[peer.name] = await peer.client.version()
  record({
    what: 'setting',
    date: new Date().toISOString(),
    commit: execFileSync('git', ['rev-parse', '--short', 'HEAD'], { encoding: 'utf8' }).trim(),
    cpus: cpus().length,
    cpu: cpus()[0]?.model,
    memoryGiB: Math.round(totalmem() / 1024 ** 3),
    node: process.version,
    versions,
  })
}
