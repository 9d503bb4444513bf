/**
 * Measures how long a LAN client goes without answers when one of two managers loses power, which
 * also loses the quorum. Plain keepalived runs beside Skein on both machines. Requires root.
 *
 *   node bench/sites.ts [--rounds 6]
 */
import { spawn } from 'node:child_process'
import { mkdtempSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { startLoad, type LoadProcess } from '../cluster-tests/harness/load-process.ts'
import { nowMs, type LoadReport } from '../cluster-tests/harness/load.ts'
import type { Machine } from '../cluster-tests/harness/machine.ts'
import * as pairs from '../cluster-tests/harness/pairs.ts'
import { AT_SITE, FLOATING_ADDRESS, Site } from '../cluster-tests/harness/site.ts'
import { IMAGE } from '../cluster-tests/harness/swarm.ts'
import { formatRange, markdownTable, summarise } from './statistics.ts'

const PLAIN_ADDRESS = FLOATING_ADDRESS.replace(/\d+$/, '51')
const PORTS = { ingress: 80, host: 81, plain: 82 }
/** How long the clients run undisturbed before a power cut, and after the standby's delay. */
const MARGIN_MS = 1_000

/** The interval is the one that Skein uses. */
const PLAIN_CONFIGURATION = `vrrp_instance plain {
  version 3
  interface eth0
  virtual_router_id 200
  advert_int 0.25
  nopreempt
  virtual_ipaddress {
    ${PLAIN_ADDRESS}/32
  }
}
`

interface Round {
  readonly plainMs: number
  readonly addressMs: number
  readonly ingressMs: number
  readonly standbyMs: number
  readonly restarts: number
}

/** Starts keepalived and a web server, which run until the machine loses power. */
function startPlain(site: Site, { name, daemon }: Machine): void {
  const directory = mkdtempSync(join(site.directory, 'plain-'))
  writeFileSync(join(directory, 'index.html'), name)
  writeFileSync(join(directory, 'keepalived.conf'), PLAIN_CONFIGURATION)
  const script = `busybox httpd -p ${PORTS.plain} -h "$0" && keepalived -P -f "$0/keepalived.conf"`
  spawn('env', [...(daemon.options.wrapper ?? []), 'sh', '-c', script, directory], {
    stdio: ['ignore', 'ignore', 'inherit'],
  })
}

/** Puts both addresses on the primary, so that each power cut moves everything. */
async function setUp(site: Site): Promise<void> {
  const { primary, standby } = await pairs.createJournal(site)
  for (const machine of [primary, standby]) {
    startPlain(site, machine)
    await site.holderOf(PLAIN_ADDRESS)
    await site.shareAddress([machine])
  }
  await site.ok(
    ...['service', 'create', '--name', 'web', '--mode', 'global', ...AT_SITE],
    ...['-p', `${PORTS.ingress}:80`, '-p', `mode=host,published=${PORTS.host},target=80`, IMAGE],
  )
}

function firstAnswerMs({ responses }: LoadReport, from: Machine): number {
  const found = responses.find(({ responseBody }) => responseBody.trim().endsWith(from.name))
  if (found === undefined) throw new Error(`the client got no answer from ${from.name}`)
  return found.firstMs
}

function lastFailureMs({ failures }: LoadReport): number {
  return Math.max(...failures.map(({ startedMs, durationMs }) => startedMs + durationMs))
}

async function measure(site: Site): Promise<Round> {
  const { primary, standby } = await pairs.untilAdopted(site, 'journal')
  for (const address of [FLOATING_ADDRESS, PLAIN_ADDRESS]) {
    if ((await site.holderOf(address)) !== primary) throw new Error(`${address} has moved early`)
  }
  const client = (host: string, port: number, timeoutMs = 50): LoadProcess =>
    startLoad({
      wrapper: site.onClient,
      host,
      port,
      options: { clients: 1, pauseMs: 20, timeoutMs },
    })
  const plain = client(PLAIN_ADDRESS, PORTS.plain)
  const address = client(FLOATING_ADDRESS, PORTS.host)
  const ingress = client(FLOATING_ADDRESS, PORTS.ingress, 250)
  const journal = client(FLOATING_ADDRESS, pairs.JOURNAL_PORT)
  await Promise.all([plain, address, ingress, journal].map(({ started }) => started))
  await sleep(MARGIN_MS)

  const cutMs = nowMs()
  await primary.cutPower()
  await sleep(pairs.DELAY_MS + MARGIN_MS)
  await pairs.untilTakenOver(site, 'journal', standby)
  const times = {
    plainMs: firstAnswerMs(await plain.stop(), standby) - cutMs,
    addressMs: firstAnswerMs(await address.stop(), standby) - cutMs,
    ingressMs: lastFailureMs(await ingress.stop()) - cutMs,
    standbyMs: firstAnswerMs(await journal.stop(), standby) - cutMs - pairs.DELAY_MS,
  }
  return { ...times, restarts: await heal(site, primary) }
}

/** Boots the machine, and counts the other machine's containers that do not survive this. */
async function heal(site: Site, machine: Machine): Promise<number> {
  const pids = (): Set<number> =>
    new Set(['web', 'journal'].flatMap((name) => site.containers(name).map(({ pid }) => pid)))
  const before = pids()
  await machine.start()
  startPlain(site, machine)
  await pairs.untilAdopted(site, 'journal')
  await site.untilRunning(site.node(0), site.machines.length + 1)
  await sleep(pairs.DELAY_MS)
  return before.difference(pids()).size
}

function report(rounds: readonly Round[]): string {
  const seconds = (key: keyof Round): string =>
    formatRange(summarise(rounds.map((round) => round[key])), 1_000, 's')
  const ratios = summarise(rounds.map(({ addressMs, plainMs }) => addressMs / plainMs))
  return markdownTable([
    ['After a power cut', 'Result'],
    ['First answer on the floating address', seconds('addressMs')],
    ['The same with plain keepalived', seconds('plainMs')],
    ['Ratio', formatRange(ratios, 1, '')],
    ['Last failed request to a port that is balanced over both machines', seconds('ingressMs')],
    ['First answer from the standby, beyond its delay', seconds('standbyMs')],
    ['Tasks restarted by healing', String(rounds.reduce((sum, { restarts }) => sum + restarts, 0))],
  ])
}

async function main(count: number): Promise<void> {
  await using site = await Site.formed({ size: 2, role: 'manager' })
  await setUp(site)
  const rounds: Round[] = []
  while (rounds.length < count) {
    rounds.push(await measure(site))
    process.stdout.write(`${JSON.stringify(rounds.at(-1))}\n`)
  }
  process.stdout.write(`${report(rounds)}\n`)
}

const { values } = parseArgs({ options: { rounds: { type: 'string', default: '6' } } })
await main(Number(values.rounds))
