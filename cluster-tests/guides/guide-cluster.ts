/**
 * Follows a guide as a reader would. Each machine is a network namespace with the
 * address that the guides give it and its own working directory, and each command from the Markdown
 * runs there in a shell. The only edit is the join token, which the reader pastes in place of TOKEN.
 *
 * The commands in `SUBSTITUTES` would change the test machine, or need systemd or sshd, so they are
 * replaced. `cluster-tests/install/` builds the real package, installs it and boots it with systemd,
 * and `cluster-tests/fleet/` runs the commands of `skein machine`.
 */
import { copyFileSync, globSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { Daemon, ROOT, SKEIN, api, run } from '../../scripts/daemon-process.ts'
import { at } from '../../src/base/assert.ts'
import { TestHosts } from '../harness/hosts.ts'
import { installFakeSsh } from '../harness/ssh.ts'
import { TestSwarm } from '../harness/swarm.ts'
import { NODES, WORKSTATION, readGuide } from './guide.ts'

export const MACHINES = [...NODES, WORKSTATION]

type Substitute = (cluster: GuideCluster, machine: string, match: RegExpExecArray) => unknown

/** Every command that does not run as typed, and its replacement. */
const SUBSTITUTES: readonly (readonly [RegExp, Substitute | 'skip'])[] = [
  // The test machine already has these packages.
  [/^(?:sudo )?apt install [a-z0-9 -]+$/, 'skip'],
  [/^apt update$/, 'skip'],
  // The namespaces cannot reach Docker Hub.
  [/ BASE=busybox /, 'skip'],
  // Nor can they reach Let's Encrypt.
  [/^DOMAIN=\S+ ACME_EMAIL=/, 'skip'],
  // The namespaces have no firewall.
  [/^(?:for i in sk\+ sv\+; do )?ufw /, 'skip'],
  // `skein machine` needs sshd and systemd, so the manual steps form the same swarm instead.
  [/^(?:npm run executable$|sudo install build\/skein-|skein machine add )/, 'skip'],
  [
    /^skein machine init --context (\w+) (\S+)$/,
    (cluster, _machine, [, name = '', host = '']) => cluster.formByHand(name, host),
  ],
  // An empty file takes the place of the package.
  [/^npm run executable -- --debian$/, (cluster, machine) => cluster.buildPackage(machine)],
  // Instead of scp, copy the files locally into the working directory of the node with that
  // address.
  [
    /^scp (.+) root@(\S+):$/,
    (cluster, machine, [, from = '', to = '']) => cluster.copy(machine, from, to),
  ],
  // The harness starts the daemon in place of systemd, provided that the package was copied.
  [
    /^apt install (\.\/\S+\.deb)$/,
    (cluster, machine, [, file = '']) => cluster.install(machine, file),
  ],
  // Each daemon gets its settings as variables, and finds the files of /etc/skein in its home.
  [/^install -D -m 600 (\S+) \/etc\/skein\/\1$/, 'skip'],
  [
    /^echo (SKEIN_\w+)=(\S+) >> \/etc\/default\/skein$/,
    (cluster, machine, [, name = '', value = '']) => cluster.configure(machine, name, value),
  ],
  [/^systemctl restart skein$/, (cluster, machine) => cluster.daemon(machine).restart()],
  [
    /^systemctl is-active skein$/,
    (cluster, machine) => api(cluster.daemon(machine).socket, 'GET', '/info'),
  ],
]

/** The machines that the guides use. */
export class GuideCluster extends TestSwarm {
  override readonly daemons: readonly Daemon[]
  readonly #hosts: TestHosts
  /** The contents of each node's /etc/default/skein. */
  readonly #settings = NODES.map((): Record<string, string> => ({}))
  readonly #transcript: { readonly line: string; readonly output: string }[] = []

  constructor(hosts: TestHosts) {
    super(0, 0)
    this.#hosts = hosts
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
    for (const name of ['examples', 'node_modules', 'scripts']) {
      symlinkSync(join(ROOT, name), join(this.home(WORKSTATION), name))
    }
    installFakeSsh(join(this.directory, 'bin'), this.daemon('node1'))
  }

  /**
   * Performs every step of a guide, or of its section with the given heading.
   * @throws if a command exits with a status other than 0
   */
  async follow(guide: string, heading?: string): Promise<void> {
    for (const step of readGuide(guide, heading)) {
      if (step.type === 'file') writeFileSync(join(this.home('node1'), step.name), step.content)
      else await this.#perform(step.machine, step.line)
    }
  }

  async formByHand(context: string, host: string): Promise<void> {
    await this.follow('install-by-hand.md')
    await this.#perform(WORKSTATION, `skein context create ${context} --host ssh://${host}`)
    await this.#perform(WORKSTATION, `skein context use ${context}`)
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

  buildPackage(machine: string): void {
    mkdirSync(join(this.home(machine), 'build'))
    writeFileSync(join(this.home(machine), 'build/skein_0.0.0_amd64.deb'), '')
  }

  copy(machine: string, patterns: string, address: string): void {
    const target = MACHINES[this.#hosts.addresses.indexOf(address)]
    if (target === undefined) throw new Error(`no machine has the address ${address}`)
    for (const file of patterns.split(' ').map((pattern) => this.#findFile(machine, pattern))) {
      copyFileSync(file, join(this.home(target), basename(file)))
    }
  }

  async install(machine: string, pattern: string): Promise<void> {
    this.#findFile(machine, pattern)
    await this.daemon(machine).start()
  }

  async #perform(machine: string, line: string): Promise<void> {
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
    if (machine === WORKSTATION) return { ...common, XDG_CONFIG_HOME: this.home(machine) }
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
