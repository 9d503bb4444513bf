/**
 * Builds a release in one directory: packages and executables for every architecture, with signed
 * checksums. It does not publish anything, but prints the steps to do so.
 */
import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { copyFileSync, mkdirSync, readFileSync, readdirSync } from 'node:fs'
import { renameSync, rmSync, writeFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { join, relative } from 'node:path'
import { packageVersion } from '../src/host/program-files.ts'
import { buildPackage } from './build-package.ts'
import { CARRIED_CACHE, carriedSet } from './carried-programs.ts'
import { buildDebianPackage, buildExecutable } from './executable.ts'
import { PROCESSORS, isProcessor } from './processors.ts'
import { CHANGELOGS, changelogSection, git, releaseProblems } from './release-checks.ts'
import { buildSbom } from './sbom.ts'
import { HELP, parseCommandLine, exitWithError } from './usage.ts'

const ROOT = join(import.meta.dirname, '..')

const USAGE = `Usage: npm run release [-- --key FILE]

Build a release from the current commit in build/release-VERSION: packages and executables for
every architecture, an SBOM, release notes and signed checksums. This takes about three minutes. It
does not publish anything, but prints the steps to do so.

  --key FILE  Signing key, created with ssh-keygen (default: ~/.ssh/skein-release)
  -h, --help  Show this help
`

const CHECKSUMS = 'SHA256SUMS'
/** Name of the allowed-signers file for `ssh-keygen -Y verify`. */
const SIGNERS = 'signers'

const VERIFY_COMMANDS = `ssh-keygen -Y verify -f ${SIGNERS} -I skein -n file -s ${CHECKSUMS}.sig <${CHECKSUMS}
sha256sum --check --ignore-missing ${CHECKSUMS}
`

interface Release {
  readonly version: string
  readonly commit: string
  /** Path of the private key. The public key has the same path plus `.pub`. */
  readonly key: string
}

async function buildArtifacts(directory: string, { version, commit, key }: Release): Promise<void> {
  // Build the executables first, because the npm package includes the addons for every
  // architecture.
  for (const stale of [join(ROOT, 'build/native'), CARRIED_CACHE]) {
    rmSync(stale, { recursive: true, force: true })
  }
  for (const processor of Object.keys(PROCESSORS).filter(isProcessor)) {
    const buildTarget = { processor, directory }
    const carried = carriedSet(processor)
    const executable = await buildExecutable(buildTarget, { carried })
    copyFileSync(carried.licencesPath, `${executable}.licenses.txt`)
    await buildDebianPackage(buildTarget)
  }
  const raft = join(ROOT, 'build/raft-ts')
  await buildPackage(join(ROOT, 'src/raft'), raft)
  pack(raft, directory)
  pack(ROOT, directory)
  writeFileSync(join(directory, `skein-${version}.cdx.json`), JSON.stringify(buildSbom(), null, 2))
  writeFileSync(
    join(directory, 'RELEASE.md'),
    `# Skein ${version}\n\nCommit ${commit}.

${changelogSection(version)?.trim()}

## Licences and source code
Each executable carries programs from Debian. The \`.licenses.txt\` file next to it has their licences,
and says how to get their source code.

## Verify your download
Use a \`${SIGNERS}\` file that you already trust, from an earlier release or from the maintainers.

\`\`\`sh\n${VERIFY_COMMANDS}\`\`\`\n`,
  )
  writeFileSync(join(directory, SIGNERS), `skein ${readFileSync(`${key}.pub`, 'utf8')}`)
}

function pack(folder: string, directory: string): void {
  const options = ['--ignore-scripts=false', '--loglevel=error', '--pack-destination', directory]
  execFileSync('npm', ['pack', ...options], { cwd: folder, stdio: ['ignore', 'ignore', 'inherit'] })
}

function sign(directory: string, key: string): void {
  const sums = readdirSync(directory).map((name) => {
    const hash = createHash('sha256').update(readFileSync(join(directory, name)))
    return `${hash.digest('hex')}  ${name}\n`
  })
  const path = join(directory, CHECKSUMS)
  writeFileSync(path, sums.join(''))
  try {
    // ssh-keygen may prompt for a passphrase.
    execFileSync('ssh-keygen', ['-q', '-Y', 'sign', '-f', key, '-n', 'file', path], {
      stdio: 'inherit',
    })
  } catch {
    exitWithError(`failed to sign the checksums with ${key} (see above)`)
  }
}

/** Returns the manual steps for publishing the release. */
function publishingSteps(directory: string, { version, commit }: Release): string {
  const folder = `./${relative(ROOT, directory)}`
  const origin = git('remote').includes('origin') ? git('remote', 'get-url', 'origin') : 'ORIGIN'
  const registry = execFileSync('npm', ['config', 'get', 'registry'], { encoding: 'utf8' }).trim()
  const undated = CHANGELOGS.filter((path) =>
    changelogSection(version, path)?.includes('(unreleased)'),
  )
  const reminder = `First replace "(unreleased)" with the date in ${undated.join(' and ')}, commit, and rebuild the release.\n`
  return `Nothing has been published. To publish this release:
${undated.length === 0 ? '' : reminder}
Push the tag to ${origin}:
  git tag v${version} ${commit}
  git push ${origin} v${version}
Upload these files to the release page:
  ${folder}/*
Publish the Raft library to ${registry}:
  npm publish ${folder}/raft-ts-${version}.tgz
`
}

async function main(): Promise<void> {
  const { key } = parseCommandLine(USAGE, {
    options: {
      key: { type: 'string', default: join(homedir(), '.ssh/skein-release') },
      help: HELP,
    },
  }).values
  const version = packageVersion()
  const problems = releaseProblems(version, key)
  if (problems.length > 0)
    exitWithError(`Skein ${version} cannot be released yet:\n- ${problems.join('\n- ')}`)

  const release = { version, commit: git('rev-parse', 'HEAD'), key }
  const directory = join(ROOT, `build/release-${version}`)
  const unfinished = `${directory}.unfinished`
  rmSync(unfinished, { recursive: true, force: true })
  mkdirSync(unfinished, { recursive: true })
  await buildArtifacts(unfinished, release)
  sign(unfinished, key)
  rmSync(directory, { recursive: true, force: true })
  renameSync(unfinished, directory)
  process.stdout.write(`\n${directory}\n${readdirSync(directory).join('\n')}\n\n`)
  process.stdout.write(publishingSteps(directory, release))
}

await main()
