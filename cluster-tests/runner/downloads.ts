/** Fills the caches that test files need before they start, because a sandbox has no network. */
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { carriedSet } from '../../scripts/carried-programs.ts'
import { errorText } from '../../src/base/errors.ts'
import { qemuUnavailableReason } from '../guest/qemu.ts'
import { appImages } from '../harness/app-images.ts'
import { RELEASE_COMMITS, earlierRelease, type Release } from '../harness/releases.ts'

interface Download {
  readonly name: string
  /** Matches the source of the test files that need it. */
  readonly usedBy: RegExp
  /** @throws if the download fails */
  readonly run: () => unknown
}

const DOWNLOADS: readonly Download[] = [
  ...(Object.keys(RELEASE_COMMITS) as Release[]).map((release) => ({
    name: `release ${release}`,
    usedBy: /\/releases\.ts'/,
    run: () => {
      const program = earlierRelease(release)
      if ('reason' in program) throw new Error(program.reason)
    },
  })),
  {
    name: 'Debian 13’s Docker and Buildah',
    usedBy: /\/builders\.ts'/,
    run: () => execFileSync('cluster-tests/platforms/debian/builders.sh', { stdio: 'pipe' }),
  },
  {
    name: 'the programs that the executable carries',
    usedBy: /\bcarryingBuild\b/,
    run: () => carriedSet(process.arch === 'arm64' ? 'arm64' : 'x64'),
  },
  { name: 'the images of the Compose projects', usedBy: /\/app-images\.ts'/, run: appImages },
  {
    name: 'QEMU',
    usedBy: /'qemu'/,
    run: () => {
      const reason = qemuUnavailableReason()
      if (reason !== undefined) throw new Error(reason)
    },
  },
]

export class Downloads {
  readonly #remaining = new Set(DOWNLOADS)

  /**
   * A failure is only a warning here. `SKEIN_TEST_MAY_SKIP` decides whether the tests that need the
   * download are skipped or fail.
   */
  fetchFor(file: string): void {
    const source = readFileSync(file, 'utf8')
    for (const download of this.#remaining) {
      if (!download.usedBy.test(source)) continue
      this.#remaining.delete(download)
      process.stdout.write(`\npreparing ${download.name}\n`)
      try {
        download.run()
      } catch (error) {
        process.stderr.write(`could not prepare ${download.name}: ${errorText(error)}\n`)
      }
    }
  }
}
