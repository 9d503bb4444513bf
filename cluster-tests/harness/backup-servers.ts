/** Real SFTP and S3 servers for backup repositories, in a network namespace of their own. */
import { execFileSync, spawn, spawnSync, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import type { MissingPrerequisite } from '../../src/base/testing/needs.ts'
import { SYSTEM_PATH } from '../../src/base/testing/system-path.ts'
import { until } from '../../scripts/daemon-process.ts'
import { PASSWORD } from './backups.ts'
import { TestHosts } from './hosts.ts'

export const S3_SECRET = 'the-secret-access-key'
const NETWORK = '10.231.57'
const ADDRESS = `${NETWORK}.1`

/** The servers may be unpacked anywhere on the PATH, because installing them would start them. */
function locate(program: string): string {
  const env = { PATH: `${process.env['PATH'] ?? ''}:${SYSTEM_PATH}` }
  return spawnSync('sh', ['-c', `command -v ${program}`], { env, encoding: 'utf8' }).stdout.trim()
}

export function missingServer(program: 'sshd' | 'minio'): MissingPrerequisite | undefined {
  return locate(program) === '' ? { need: program, reason: 'it is not on the PATH' } : undefined
}

export class BackupServer implements AsyncDisposable {
  /** Where the server keeps the repository. */
  readonly path: string
  readonly #directory: string
  readonly #hosts = new TestHosts('bkup', NETWORK, 1)
  #child: ChildProcess | undefined

  constructor(directory: string) {
    this.#directory = join(directory, 'server')
    this.path = join(this.#directory, 'repository')
    mkdirSync(this.#directory)
    const bridge = (this.#hosts.names[0] ?? '').replace(/-0$/, 'br')
    execFileSync('ip', ['address', 'add', `${NETWORK}.254/24`, 'dev', bridge])
  }

  /** Returns the repository's settings. */
  async startSftp(): Promise<string> {
    const file = (name: string): string => join(this.#directory, name)
    for (const name of ['host', 'client'])
      execFileSync('ssh-keygen', ['-q', '-t', 'ed25519', '-N', '', '-f', file(name)])
    const options = [`HostKey ${file('host')}`, `AuthorizedKeysFile ${file('client.pub')}`]
    const fixed = ['StrictModes no', 'PidFile none', 'Subsystem sftp internal-sftp']
    writeFileSync(file('config'), `${[...options, ...fixed].join('\n')}\n`)
    // sshd needs an account and a directory of its own, which only its mount namespace gets.
    writeFileSync(file('passwd'), 'root::0:0::/:/bin/sh\nsshd:x:65534:65534::/:/bin/false\n')
    const setUp =
      'mount --bind "$1" /etc/passwd; mount -t tmpfs -o mode=755 none /run; mkdir /run/sshd'
    const script = `${setUp}; exec "$0" -D -f "$2"`
    const args = [locate('sshd'), file('passwd'), file('config')]
    await this.#start(22, ['unshare', '--mount', 'sh', '-ec', script, ...args])
    const hosts = execFileSync('ssh-keyscan', [ADDRESS], { encoding: 'utf8', stdio: 'pipe' })
    const variables = `RESTIC_REPOSITORY=sftp:root@${ADDRESS}:${this.path}\nRESTIC_PASSWORD=${PASSWORD}`
    return `${variables}\n${readFileSync(file('client'), 'utf8')}${hosts}`
  }

  /** Returns the repository's settings. The server has a self-signed certificate. */
  async startS3(): Promise<string> {
    const directory = this.#directory
    const request = ['req', '-x509', '-newkey', 'rsa:2048', '-nodes', '-subj', '/CN=s3']
    const files = ['-keyout', 'private.key', '-out', 'public.crt']
    const names = ['-addext', `subjectAltName=IP:${ADDRESS}`]
    execFileSync('openssl', [...request, ...names, ...files], { cwd: directory, stdio: 'pipe' })
    await this.#start(9000, [
      ...['env', 'MINIO_UPDATE=off', 'MINIO_BROWSER=off', `HOME=${directory}`],
      ...['MINIO_ROOT_USER=backups', `MINIO_ROOT_PASSWORD=${S3_SECRET}`],
      ...[locate('minio'), 'server', '--certs-dir', directory, this.path],
    ])
    return [
      `export RESTIC_REPOSITORY="s3:https://${ADDRESS}:9000/bucket/shop"`,
      `export RESTIC_PASSWORD="${PASSWORD}"`,
      'export AWS_ACCESS_KEY_ID=backups',
      `export AWS_SECRET_ACCESS_KEY=${S3_SECRET}`,
      readFileSync(join(directory, 'public.crt'), 'utf8'),
    ].join('\n')
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#child?.kill('SIGKILL') === true) await once(this.#child, 'exit')
    this.#hosts[Symbol.dispose]()
  }

  async #start(port: number, command: readonly string[]): Promise<void> {
    const [file = '', ...args] = [...TestHosts.inside(this.#hosts.names[0] ?? ''), ...command]
    this.#child = spawn(file, args, { stdio: 'ignore' })
    await until('the server to listen', async () => {
      const socket = connect(port, ADDRESS)
      return await once(socket, 'connect').finally(() => socket.destroy())
    })
  }
}
