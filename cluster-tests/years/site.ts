/** Two machines on a LAN with an office. This process is their router, web server and client. */
import { readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { run, skeinOk, until } from '../../scripts/daemon-process.ts'
import type { StandbyJson } from '../../src/api/standbys/standby-json.ts'
import type { ChannelJson } from '../../src/features/bundles/api-types.ts'
import { DirectoryRepository, PASSWORD as BACKUP_PASSWORD } from '../harness/backups.ts'
import { ChannelServer } from '../harness/channels.ts'
import { TestHosts } from '../harness/hosts.ts'
import { standbyOf } from '../harness/pairs.ts'
import * as postgres from '../harness/postgres.ts'
import { Box } from './box.ts'
import { Office } from './office.ts'
import { STACK } from './stack.ts'

const LAN = '172.31.125'
const FLOATING_ADDRESS = `${LAN}.50`
const CHANNEL_PORT = 8000
export const DATABASE = `${STACK}_db`

export class Site {
  readonly boxes: readonly [Box, Box]
  readonly office: Office
  readonly repository: DirectoryRepository
  readonly #hosts = new TestHosts('skt-Y', LAN, 3)
  readonly #server: ChannelServer
  readonly #directory: string

  constructor(directory: string) {
    const box = (index: number, name: string): Box => new Box(this.#hosts, index, name, directory)
    this.boxes = [box(0, 'n1'), box(1, 'n2')]
    this.office = new Office(box(2, 'office'), directory)
    this.repository = new DirectoryRepository(directory)
    this.#server = new ChannelServer(join(directory, 'www'))
    this.#directory = directory
  }

  /** The true time. */
  get nowMs(): number {
    return this.office.box.clock.wallMs
  }

  /** Starts everything but the site's two machines. */
  async open(nowMs: number): Promise<void> {
    this.#hosts.attachSandbox()
    await this.#server.start(`${LAN}.254`, CHANNEL_PORT)
    await this.office.box.boot(nowMs, { isSynchronised: true })
  }

  /** Does all that an operator ever does at the site. */
  async install(): Promise<void> {
    const [first, second] = this.boxes
    const ok = (...args: readonly string[]): Promise<string> => skeinOk(first.daemon, ...args)
    await Promise.all([this.office.open(), this.repository.restic('init'), ok('swarm', 'init')])
    const token = await ok('swarm', 'join-token', '--quiet', 'manager')
    const { listenAddress } = first.daemon.options
    await skeinOk(second.daemon, 'swarm', 'join', '--token', token, listenAddress)
    for (const { name } of this.boxes)
      await ok('node', 'update', '--label-add', `skein.floating-ip=${FLOATING_ADDRESS}/24`, name)
    await this.office.publish(0)
    const variables = join(this.#directory, 'site.env')
    const settings = `RESTIC_REPOSITORY=${this.repository.path}\nRESTIC_PASSWORD=${BACKUP_PASSWORD}`
    writeFileSync(variables, `PASSWORD=${postgres.PASSWORD}\nREPOSITORY='${settings}'\n`)
    const options = ['--root', this.office.root, '--env-file', variables]
    await ok('bundle', 'follow', `${this.#server.origin}/stable`, ...options)
    const tables = 'create table weeks (n int primary key); create table reports (like weeks)'
    await until('the database', () => this.sql(tables))
  }

  /** Lets time pass on every clock. */
  async advance(ms: number): Promise<void> {
    // The office may be at work, so its timers are left alone.
    this.office.box.clock.reset(this.nowMs + ms, { isSynchronised: true })
    for (const { clock } of this.boxes) clock.advance(ms)
    // A daemon notices its overdue timers when it next wakes up, and closes its idle connections.
    await Promise.all(this.boxes.map((box) => until(box.name, () => box.call('GET', '/version'))))
  }

  async sql(statement: string): Promise<string> {
    return (await postgres.sql(statement, postgres.psqlCommand(FLOATING_ADDRESS))).trim()
  }

  /** Asks the web app, which asks the database. @throws if either does not answer */
  async askApp(): Promise<{ readonly version: number; readonly week: number }> {
    const options = ['-fsS', '--noproxy', '*', '--connect-timeout', '1', '--max-time', '5']
    const url = `http://${FLOATING_ADDRESS}/cgi-bin/week`
    const { stdout, stderr } = await run('curl', [...options, url])
    const [, version, week] = /^(\d+) (\d+)$/.exec(stdout.trim()) ?? []
    if (week === undefined) throw new Error(`the app answers "${(stdout + stderr).trim()}"`)
    return { version: Number(version), week: Number(week) }
  }

  /** @throws unless both machines agree that the standby is ready */
  async readyPair(): Promise<{ primary: Box; standby: Box; view: StandbyJson }> {
    const views = await Promise.all(this.boxes.map((box) => standbyOf(box, DATABASE)))
    const [view] = views
    const [primary, standby] = [view?.Primary, view?.Node].map((name) => {
      return this.boxes.find((box) => box.name === name)
    })
    const isAgreed = views.every((other) => other?.State === 'ready' && other.Node === view?.Node)
    if (view && primary && standby && isAgreed) return { primary, standby, view }
    throw new Error(`the standby is not ready: ${JSON.stringify(views)}`)
  }

  async channel(): Promise<ChannelJson | undefined> {
    return (await this.boxes[0].call<ChannelJson[]>('GET', '/skein/channels'))[0]
  }

  /** Returns the IDs of the snapshots in the repository. */
  snapshots(): string[] {
    return readdirSync(join(this.repository.path, 'snapshots'))
  }

  async close(): Promise<void> {
    for (const box of [...this.boxes, this.office.box]) await box.cutPower()
  }
}
