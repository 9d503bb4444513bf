/** Runs the real cosign, with options that keep it from contacting Sigstore's public services. */
import { join } from 'node:path'
import { run } from '../../scripts/daemon-process.ts'

export type SignatureFormat = 'bundle' | 'simple'

export class Cosign {
  readonly #directory: string
  readonly #env: Readonly<Record<string, string>>

  private constructor(directory: string, dockerConfig: string) {
    this.#directory = directory
    this.#env = {
      HOME: directory,
      TUF_ROOT: join(directory, 'tuf'),
      DOCKER_CONFIG: dockerConfig,
      COSIGN_PASSWORD: '',
    }
  }

  /** Keeps its files in `directory`, and reads registry credentials from `dockerConfig`. */
  static async create(directory: string, dockerConfig: string): Promise<Cosign> {
    const cosign = new Cosign(directory, dockerConfig)
    await cosign.run('signing-config', 'create', '--out', cosign.#path('signing.json'))
    await cosign.run('trusted-root', 'create', '--out', cosign.#path('root.json'))
    return cosign
  }

  /** Returns the path of the public key. */
  async generateKey(key: string): Promise<string> {
    await this.run('generate-key-pair', '--output-key-prefix', this.#path(key))
    return this.#path(`${key}.pub`)
  }

  async sign(image: string, key: string, format: SignatureFormat): Promise<void> {
    const offline =
      format === 'bundle'
        ? [
            '--signing-config',
            this.#path('signing.json'),
            '--trusted-root',
            this.#path('root.json'),
          ]
        : ['--new-bundle-format=false', '--use-signing-config=false', '--tlog-upload=false']
    const flags = ['--yes', '--allow-http-registry', '--key', this.#path(`${key}.key`)]
    await this.run('sign', ...flags, ...offline, image)
  }

  /** Returns the verified payloads. */
  verify(image: string, key: string, format: SignatureFormat): Promise<string> {
    return this.run(
      ...['verify', '--allow-http-registry', '--key', this.#path(`${key}.pub`)],
      ...['--insecure-ignore-tlog', '--trusted-root', this.#path('root.json')],
      ...[`--new-bundle-format=${format === 'bundle'}`, image],
    )
  }

  /** Returns the standard output, and throws if cosign fails. */
  async run(...args: readonly string[]): Promise<string> {
    const { code, stdout, stderr } = await run('cosign', args, { env: this.#env })
    if (code !== 0) throw new Error(`cosign ${args.join(' ')}: exit ${code}\n${stdout}${stderr}`)
    return stdout
  }

  #path(name: string): string {
    return join(this.#directory, name)
  }
}
