/**
 * Times a small redeployment with `skein deploy`, against another build of Skein, in interleaved
 * rounds. Usage: node bench/deployments.ts --peer OTHER_PROGRAM [--program FILE] [--rounds N]
 */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { SKEIN, run } from '../scripts/daemon-process.ts'
import { makeDemoImage } from '../scripts/make-image.ts'
import type { Peer } from './peer.ts'
import { progress, record } from './session.ts'
import { startSkein } from './skein-peer.ts'
import { formatRange, markdownTable, summarise } from './statistics.ts'

/** The pause before each measurement, in which a daemon can finish its previous update. */
const REST_MS = 500

/** The monitor periods are short, because they would hide everything else. */
const PROJECT = `
name: shop
services:
  migrate:
    image: hello:1
    command: ['true', '\${SCHEMA}']
  app:
    image: hello:1
    environment: {VERSION: '\${APP}'}
    stop_signal: SIGKILL
    ports: ['8080:80']
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {update_config: {monitor: 100ms}}
`

/** The versions of the migration and of the app that each round deploys, in order. */
const CASES: Readonly<Record<string, (round: number) => readonly [number, number]>> = {
  'A migration, then the app': (round) => [round, 2 * round],
  'Only the app': (round) => [round, 2 * round + 1],
  'No change': (round) => [round, 2 * round + 1],
}

const { values } = parseArgs({
  options: {
    peer: { type: 'string' },
    program: { type: 'string', default: SKEIN },
    rounds: { type: 'string', default: '15' },
  },
})
if (values.peer === undefined) throw new Error('--peer must name the program to compare with')

const parent = mkdtempSync(join(tmpdir(), 'skein-bench-'))
const [file, image] = [join(parent, 'compose.yaml'), join(parent, 'hello.tar')]
const sides: { readonly program: string; readonly peer: Peer; times: Map<string, number[]> }[] = []

async function deployMs(
  { program, peer }: (typeof sides)[number],
  [schema, app]: readonly [number, number],
): Promise<number> {
  const host = `unix://${join(peer.directory, 'skein.sock')}`
  const env = { SKEIN_HOST: host, SCHEMA: String(schema), APP: String(app) }
  await sleep(REST_MS)
  const startMs = performance.now()
  const { code, stdout, stderr } = await run(program, ['deploy', '--file', file], { env })
  if (code !== 0) throw new Error(`${program} deploy:\n${stdout}${stderr}`)
  return performance.now() - startMs
}

async function runRound(round: number): Promise<void> {
  for (const [what, versionsOf] of Object.entries(CASES)) {
    for (const side of round % 2 === 1 ? sides : sides.toReversed()) {
      const ms = await deployMs(side, versionsOf(round))
      if (round === 0) continue
      record({ program: side.program, what, ms })
      side.times.set(what, [...(side.times.get(what) ?? []), ms])
    }
  }
}

try {
  writeFileSync(file, PROJECT)
  await makeDemoImage({ output: image, tag: 'hello:1' })
  for (const program of [values.program, values.peer].map((path) => resolve(path))) {
    const peer = await startSkein(parent, { program })
    sides.push({ program, peer, times: new Map() })
    await peer.client.loadImage(readFileSync(image))
  }
  // Round 0 creates the stack, and is not counted.
  for (let round = 0; round <= Number(values.rounds); round += 1) {
    progress(`round ${round}`)
    await runRound(round)
  }
  const rows = Object.keys(CASES).map((what) => {
    const summaries = sides.map(({ times }) => summarise(times.get(what) ?? []))
    const [ours = 0, theirs = 1] = summaries.map(({ median }) => median)
    const cells = summaries.map((summary) => formatRange(summary, 1000, 's'))
    return [what, ...cells, `${(ours / theirs).toFixed(2)}×`]
  })
  process.stdout.write(`\n${markdownTable([['', 'program', 'peer', 'ratio'], ...rows])}\n`)
} finally {
  for (const { peer } of sides) await peer.stop()
  rmSync(parent, { recursive: true, force: true })
}
