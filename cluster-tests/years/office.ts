/** The office publishes the weekly bundles, and restores backups. Its clock is always right. */
import { execFileSync } from 'node:child_process'
import { existsSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { SKEIN, run } from '../../scripts/daemon-process.ts'
import { makeDemoImage } from '../../scripts/make-image.ts'
import { seededRandom } from '../../src/base/random.ts'
import { PSQL } from '../harness/postgres.ts'
import type { Box } from './box.ts'
import { STACK, VOLUME, WEEKLY_IMAGES, databaseVersion, stackFile } from './stack.ts'

/** The part of each week's image that is new. */
const IMAGE_CONTENT_BYTES = 3 * 2 ** 20

export class Office {
  readonly box: Box
  readonly #directory: string

  constructor(box: Box, directory: string) {
    this.box = box
    this.#directory = directory
  }

  get root(): string {
    return this.#path('trust/root.json')
  }

  async open(): Promise<void> {
    await this.#skein('swarm', 'init')
    await this.#skein('trust', 'init')
  }

  /** Creates the week's bundle, and removes its images again. */
  async createBundle(week: number): Promise<void> {
    const tags = WEEKLY_IMAGES.map((name) => `${name}:${week}`)
    const [first = '', ...others] = tags
    const database = `db:${databaseVersion(week)}`
    await this.#load(first, seededRandom(week).bytes(IMAGE_CONTENT_BYTES))
    await this.#load(database, Buffer.from(database))
    for (const tag of others) await this.box.call('POST', `/images/${first}/tag?repo=${tag}`)
    writeFileSync(this.#path('stack.yml'), stackFile(week))
    const files = ['-c', this.#path('stack.yml'), '-o', this.#path(`${week}.skein`)]
    await this.#skein('bundle', 'create', '--name', STACK, ...files)
    await this.#skein('image', 'rm', database, ...tags)
  }

  async publish(week: number): Promise<void> {
    const bundle = this.#path(`${week}.skein`)
    if (!existsSync(bundle)) await this.createBundle(week)
    await this.#skein('bundle', 'publish', this.#path('www/stable'), bundle)
    rmSync(bundle)
  }

  /** Restores the latest backup, starts PostgreSQL on it, and returns the weeks that it has. */
  async restoreWeeks(repositoryFile: string): Promise<number[]> {
    const source = ['--snapshot', 'latest', '--repository-file', repositoryFile]
    await this.#skein('volume', 'restore', ...source, VOLUME)
    const data = this.box.path('volumes', VOLUME, 'pgdata')
    rmSync(join(data, 'postmaster.pid'), { force: true })
    // The user postgres may not enter the daemon's directory, so it gets a mount of the data.
    const script = `mount --bind "$0" /mnt && cd / && exec setpriv --reuid postgres --regid postgres \
      --init-groups ${dirname(PSQL)}/postgres --single -D /mnt postgres`
    const output = execFileSync('unshare', ['--mount', 'sh', '-c', script, data], {
      input: 'select n from weeks\n',
      encoding: 'utf8',
      stdio: 'pipe',
    })
    await this.#skein('volume', 'rm', VOLUME)
    return [...output.matchAll(/n = "(\d+)"/g)].map(([, week]) => Number(week))
  }

  async #load(tag: string, content: Uint8Array): Promise<void> {
    const output = this.#path('image.tar')
    await makeDemoImage({ output, tag, content })
    await this.#skein('image', 'load', '--input', output)
  }

  async #skein(...args: readonly string[]): Promise<void> {
    const env = {
      ...this.box.clock.env,
      HOME: this.#directory,
      SKEIN_TRUST_DIR: this.#path('trust'),
      SKEIN_HOST: `unix://${this.box.daemon.socket}`,
    }
    const { code, stdout, stderr } = await run(SKEIN, args, { env })
    if (code !== 0) throw new Error(`skein ${args.join(' ')}: exit ${code}\n${stdout}${stderr}`)
  }

  #path(name: string): string {
    return join(this.#directory, name)
  }
}
