/**
 * Follows a guide as a reader would. Each machine is a network namespace with the
 * address that the guides give it and its own working directory, and each command from the Markdown
 * runs there in a shell. The only edit is the join token, which the reader pastes in place of TOKEN.
 *
 * The commands in `SUBSTITUTES` would change the test machine, or need systemd or sshd, so they are
 * replaced. `cluster-tests/platforms/on-demand/offline.test.ts` installs real machines by hand, and
 * `cluster-tests/fleet/` runs the commands of `skein machine`.
 *
 * The nodes pull public images from a stand-in for Docker Hub, which they use as a mirror. `busybox`
 * has this machine's BusyBox under each tag, and `nginx:alpine` is BusyBox's web server.
 */
import { copyFileSync, globSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { Daemon, SKEIN, run } from '../../scripts/daemon-process.ts'
import { at } from '../../src/base/assert.ts'
import { TestHosts } from '../harness/hosts.ts'
import { busyboxImage, webServerImage } from '../harness/program-images.ts'
import { StandInHub } from '../harness/stand-in-hub.ts'
import { TestSwarm } from '../harness/swarm.ts'
import { INSTALL, LAPTOP, NODES, readGuide, saveFile } from './guide.ts'

export const MACHINES = [...NODES, LAPTOP]

type Substitute = (cluster: GuideCluster, machine: string, match: RegExpExecArray) => unknown

/** Every command that does not run as typed, and its replacement. */
const SUBSTITUTES: readonly (readonly [RegExp, Substitute | 'skip'])[] = [
  // The test machine already has these packages.
  [/^apt install [a-z0-9 -]+$/, 'skip'],
  // The stand-in's images have only this machine's platform.
  [/^skein build .* --platform /, 'skip'],
  // The namespaces cannot reach Let's Encrypt.
  [/^DOMAIN=\S+ ACME_EMAIL=/, 'skip'],
  // The namespaces have no firewall.
  [/^(?:for i in sk\+ sv\+; do )?ufw /, 'skip'],
  // `skein machine` needs sshd and systemd, so the manual steps form the same swarm instead.
  [/^skein machine init /, (cluster) => cluster.initByHand()],
  [
    /^skein machine add --manager (.+)$/,
    (cluster, _machine, [, hosts = '']) => cluster.joinByHand(hosts),
  ],
  // Instead of scp, copy the file between the machines' working directories.
  [/^scp (\S+) (\S+)$/, (cluster, _machine, [, from = '', to = '']) => cluster.copy(from, to)],
  // Every machine runs this checkout, and the harness starts the daemon in place of systemd.
  [/ ~\/stick\/skein\b/, 'skip'],
  [/^skein daemon --install\b/, (cluster, machine) => cluster.daemon(machine).start()],
  // Each daemon gets its settings as variables, and finds the files of /etc/skein in its home.
  [/^install -D -m 600 (\S+) \/etc\/skein\/\1$/, 'skip'],
  [
    /^echo (SKEIN_\w+)=(\S+) >> \/etc\/default\/skein$/,
    (cluster, machine, [, name = '', value = '']) => cluster.configure(machine, name, value),
  ],
  [/^systemctl restart skein$/, (cluster, machine) => cluster.daemon(machine).restart()],
]

/** The machines that the guides use. */
export class GuideCluster extends TestSwarm {
  override readonly daemons: readonly Daemon[]
  readonly hub: StandInHub
  readonly #hosts: TestHosts
  /** The contents of each node's /etc/default/skein. */
  readonly #settings: readonly Record<string, string>[]
  readonly #transcript: { readonly line: string; readonly output: string }[] = []

  private constructor(hosts: TestHosts, hub: StandInHub) {
    super(0, 0)
    this.#hosts = hosts
    this.hub = hub
    this.#settings = NODES.map(() => hub.mirrorVariables())
    this.daemons = NODES.map((name, index) => {
      return new Daemon({
        name,
        directory: this.directory,
        listenAddress: '0.0.0.0:2377',
        wrapper: this.#nsenterPrefix(name),
        env: at(this.#settings, index),
        program: { command: [SKEIN], flags: [] },
      })
    })
    for (const machine of MACHINES) mkdirSync(this.home(machine), { recursive: true })
    this.#installPrograms()
  }

  static async create(hosts: TestHosts): Promise<GuideCluster> {
    const hub = await StandInHub.start(hosts)
    for (const tag of ['1.36', '1.37']) hub.publishLayer(`busybox:${tag}`, busyboxImage(tag))
    hub.publishLayer('nginx:alpine', webServerImage())
    return new GuideCluster(hosts, hub)
  }

  override async [Symbol.asyncDispose](): Promise<void> {
    await using _hub = this.hub
    await super[Symbol.asyncDispose]()
  }

  /**
   * Performs every step of a guide, or of its section with the given heading.
   * @throws if a command exits with a status other than 0
   */
  async follow(guide: string, heading?: string): Promise<void> {
    for (const step of readGuide(guide, heading)) {
      if (step.type === 'file') saveFile(this.home(LAPTOP), step)
      else await this.perform(step.machine, step.line)
    }
  }

  /** Forms the swarm of three managers that the other guides start from. */
  async formSwarm(): Promise<void> {
    for (const heading of ['2.', '3.', '4.', '5.', '6.']) await this.follow(INSTALL, heading)
  }

  /** Installs Skein on the first node, creates a swarm there, and connects the laptop to it. */
  async initByHand(): Promise<void> {
    await this.#installByHand('node1')
    await this.follow(INSTALL, 'Connect a laptop')
  }

  async joinByHand(hosts: string): Promise<void> {
    for (const host of hosts.split(' ')) await this.#installByHand(this.#machineAt(host))
  }

  /** The output of each command so far that contains `text`. */
  outputs(text: string): string[] {
    return this.#transcript.filter(({ line }) => line.includes(text)).map(({ output }) => output)
  }

  daemon(machine: string): Daemon {
    return this.node(NODES.indexOf(machine))
  }

  configure(machine: string, name: string, value: string): void {
    const settings = at(this.#settings, NODES.indexOf(machine))
    settings[name] = value.replace('/etc/skein', this.home(machine))
  }

  /** Takes the arguments of scp. The destination must be a working directory. */
  copy(from: string, to: string): void {
    const file = this.#findFile(this.#machineOf(from), from.replace(/^.*:/, ''))
    copyFileSync(file, join(this.home(this.#machineOf(to)), basename(file)))
  }

  async #installByHand(machine: string): Promise<void> {
    for (const step of readGuide(INSTALL, 'Install by hand')) {
      if (step.type === 'command' && step.machine === machine)
        await this.perform(machine, step.line)
    }
  }

  /** Installs `skein`, and an `ssh` that runs the command here, against the named node's daemon. */
  #installPrograms(): void {
    const bin = join(this.directory, 'bin')
    const lines = [
      '#!/bin/sh',
      'while [ "$1" != -- ]; do shift; done',
      'case $2 in',
      ...this.daemons.map(
        ({ socket }, index) => `${this.#hosts.addresses[index]}) socket=${socket} ;;`,
      ),
      '*) exit 255 ;;',
      'esac',
      'shift 2',
      `exec env -i SKEIN_HOST=unix://$socket PATH="$PATH" sh -c "$*"`,
    ]
    mkdirSync(bin)
    symlinkSync(SKEIN, join(bin, 'skein'))
    writeFileSync(join(bin, 'ssh'), `${lines.join('\n')}\n`, { mode: 0o755 })
  }

  /** Returns the machine that has a path in scp's syntax. */
  #machineOf(path: string): string {
    return path.includes(':') ? this.#machineAt(path.replace(/:.*/, '')) : LAPTOP
  }

  #machineAt(host: string): string {
    const machine = MACHINES[this.#hosts.addresses.indexOf(host.replace('root@', ''))]
    if (machine === undefined) throw new Error(`no machine is at ${host}`)
    return machine
  }

  /** Runs one command on a machine, as if it were a step of a guide. */
  async perform(machine: string, line: string): Promise<void> {
    for (const [pattern, substitute] of SUBSTITUTES) {
      const match = pattern.exec(line)
      if (match === null) continue
      if (substitute !== 'skip') await substitute(this, machine, match)
      return
    }
    const token = /--token (\S+)/.exec(this.outputs('join-token').at(-1) ?? '')?.[1] ?? ''
    const shell = ['bash', '-c', line.replace(' TOKEN ', ` ${token} `)]
    const args = ['--chdir', this.home(machine), ...this.#nsenterPrefix(machine), ...shell]
    const { code, stdout, stderr } = await run('env', args, { env: this.#environment(machine) })
    if (code !== 0) throw new Error(`${machine}: ${line}: exit ${code}\n${stdout}${stderr}`)
    this.#transcript.push({ line, output: stdout })
  }

  /**
   * Returns the environment for a machine's commands. The nodes share a file system, so each node
   * gets variables that override the default socket and data directory.
   */
  #environment(machine: string): Record<string, string> {
    const common = { no_proxy: '*', PATH: `${this.directory}/bin:${process.env['PATH'] ?? ''}` }
    if (machine === LAPTOP) return { ...common, XDG_CONFIG_HOME: this.home(machine) }
    const { socket, dataDirectory } = this.daemon(machine)
    return { ...common, SKEIN_HOST: `unix://${socket}`, SKEIN_DATA_DIR: dataDirectory }
  }

  #findFile(machine: string, pattern: string): string {
    const [file] = globSync(join(this.home(machine), pattern))
    if (file === undefined) throw new Error(`${machine}: no file matches ${pattern}`)
    return file
  }

  /** The working directory of a machine. */
  home(machine: string): string {
    return join(this.directory, 'home', machine)
  }

  #nsenterPrefix(machine: string): readonly string[] {
    return TestHosts.inside(this.#hosts.names[MACHINES.indexOf(machine)] ?? '')
  }
}
