/** Runs Pebble, Let's Encrypt's test ACME server, and a name server for it on a simulated host. */
import { spawn, type ChildProcess } from 'node:child_process'
import { mkdirSync, openSync, closeSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { until } from '../../scripts/daemon-process.ts'
import { TestHosts, runInside } from './hosts.ts'

const DNS_ADDRESS = '127.0.0.1:8053'
const ACME_PORT = 14_000
const MANAGEMENT_PORT = 15_000

interface PebbleOptions {
  readonly directory: string
  /** The host's network namespace and its address. */
  readonly namespace: string
  readonly address: string
  /** The address that every name resolves to when Pebble checks a challenge. */
  readonly challengeAddress: string
}

export class Pebble implements Disposable {
  /** The self-signed certificate of Pebble's own HTTPS endpoints. */
  readonly serverCertificate: string
  /** The root of the certificates that Pebble issues. The file exists after {@link start}. */
  readonly rootCertificate: string
  readonly #options: PebbleOptions
  readonly #children: ChildProcess[] = []

  constructor(options: PebbleOptions) {
    this.#options = options
    this.serverCertificate = join(options.directory, 'server.pem')
    this.rootCertificate = join(options.directory, 'root.pem')
  }

  async start(): Promise<void> {
    const { directory, namespace, address, challengeAddress } = this.#options
    mkdirSync(directory, { recursive: true })
    this.#spawn(
      ...['pebble-challtestsrv', '-dns01', DNS_ADDRESS, '-management', '127.0.0.1:8055'],
      ...[
        '-defaultIPv4',
        challengeAddress,
        '-defaultIPv6=',
        '-http01=',
        '-https01=',
        '-tlsalpn01=',
      ],
    )
    this.#spawn('pebble', '-config', this.#configure(), '-dnsserver', DNS_ADDRESS)
    const url = `https://${address}:${MANAGEMENT_PORT}/roots/0`
    const curl = ['curl', '--fail', '--noproxy', '*', '--cacert', this.serverCertificate, url]
    const root = await until('Pebble to start', () =>
      Promise.resolve(runInside(namespace, ...curl)),
    )
    writeFileSync(this.rootCertificate, root)
  }

  [Symbol.dispose](): void {
    for (const child of this.#children) child.kill('SIGKILL')
  }

  /** Creates the server's certificate and returns the path of the configuration file. */
  #configure(): string {
    const { directory, namespace, address } = this.#options
    const privateKey = join(directory, 'server-key.pem')
    runInside(
      namespace,
      ...['openssl', 'req', '-x509', '-newkey', 'rsa:2048', '-nodes', '-subj', '/CN=pebble'],
      ...['-addext', `subjectAltName=IP:${address}`],
      ...['-keyout', privateKey, '-out', this.serverCertificate],
    )
    const pebble = {
      listenAddress: `${address}:${ACME_PORT}`,
      managementListenAddress: `${address}:${MANAGEMENT_PORT}`,
      certificate: this.serverCertificate,
      privateKey,
      httpPort: 80,
      tlsPort: 443,
    }
    const path = join(directory, 'pebble.json')
    writeFileSync(path, JSON.stringify({ pebble }))
    return path
  }

  #spawn(...command: readonly string[]): void {
    const [file = '', ...args] = [...TestHosts.inside(this.#options.namespace), ...command]
    const log = openSync(join(this.#options.directory, 'log'), 'a')
    // By default Pebble delays validations and rejects some nonces at random.
    const env = { PATH: process.env['PATH'], PEBBLE_VA_NOSLEEP: '1', PEBBLE_WFE_NONCEREJECT: '0' }
    this.#children.push(spawn(file, args, { env, stdio: ['ignore', log, log] }))
    closeSync(log)
  }
}
