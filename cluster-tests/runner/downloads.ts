/** Fills the caches that test files need before they start, because a sandbox has no network. */
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { carriedSet } from '../../scripts/carried-programs.ts'
import { exitWithError } from '../../scripts/usage.ts'
import { errorText } from '../../src/base/errors.ts'
import { qemuUnavailableReason } from '../guest/qemu.ts'
import { appImages } from '../harness/app-images.ts'
import { RELEASE_COMMITS, earlierRelease, type Release } from '../harness/releases.ts'

/** The longest download takes three minutes on an idle machine. */
const TIMEOUT_MS = 900_000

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
  readonly #started = new Map<Download, Promise<void>>()
  /** Downloads run one at a time, because several of them take apt's lock. */
  #last: Promise<void> = Promise.resolve()

  async fetchFor(file: string): Promise<void> {
    const source = readFileSync(file, 'utf8')
    for (const download of DOWNLOADS.filter(({ usedBy }) => usedBy.test(source))) {
      if (!this.#started.has(download)) {
        this.#last = this.#last.then(() => fetchInChild(download))
        this.#started.set(download, this.#last)
      }
      await this.#started.get(download)
    }
  }
}

/**
 * A download blocks its process for minutes, while the other files must continue. A failure is only
 * a warning: `SKEIN_TEST_MAY_SKIP` decides whether the tests that need it are skipped or fail.
 */
async function fetchInChild({ name }: Download): Promise<void> {
  process.stdout.write(`\npreparing ${name}\n`)
  const child = spawn(process.execPath, [import.meta.filename, name], {
    stdio: 'inherit',
    timeout: TIMEOUT_MS,
  })
  const [code] = (await once(child, 'close')) as [number | null]
  if (code !== 0) process.stderr.write(`could not prepare ${name}\n`)
}

if (import.meta.main) {
  try {
    DOWNLOADS.find(({ name }) => name === process.argv[2])?.run()
  } catch (error) {
    exitWithError(errorText(error))
  }
}
