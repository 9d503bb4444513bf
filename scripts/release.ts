/**
 * Makes a release: packages and executables for all processors, with checksums and their signature,
 * in one folder. It publishes nothing, and prints what would go where.
 */
import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { mkdirSync, readFileSync, readdirSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { join, relative } from 'node:path'
import { packageVersion } from '../src/host/program-files.ts'
import { buildPackage } from './build-package.ts'
import { makeDebian, makeExecutable } from './executable.ts'
import { PROCESSORS, isProcessor } from './processors.ts'
import { CHANGELOGS, changesOf, git, obstacles } from './release-obstacles.ts'
import { HELP, parseCommandLine, refuse } from './usage.ts'

const ROOT = join(import.meta.dirname, '..')

const USAGE = `Usage: npm run release [-- --key FILE]

Makes build/release-VERSION from what is committed: packages and executables for all processors, the changes,
checksums and their signature. Takes about two minutes. Nothing is published; what would go where is printed.

  --key FILE  the key that signs, made by ssh-keygen (default: ~/.ssh/skein-release)
  -h, --help  this text
`

const CHECKSUMS = 'SHA256SUMS'
/** Who signs, in the form that ssh-keygen reads. */
const SIGNERS = 'signers'

const HOW_TO_CHECK = `ssh-keygen -Y verify -f ${SIGNERS} -I skein -n file -s ${CHECKSUMS}.sig <${CHECKSUMS}
sha256sum --check --ignore-missing ${CHECKSUMS}
`

interface Release {
  readonly version: string
  readonly commit: string
  /** The private key; the public one is beside it. */
  readonly key: string
}

async function makeFiles(directory: string, { version, commit, key }: Release): Promise<void> {
  // First: the npm package takes the addons for all processors along.
  rmSync(join(ROOT, 'build/native'), { recursive: true, force: true })
  for (const processor of Object.keys(PROCESSORS).filter(isProcessor)) {
    const order = { processor, directory }
    await makeDebian(await makeExecutable(order), order)
  }
  const raft = join(ROOT, 'build/raft-ts')
  await buildPackage(join(ROOT, 'src/raft'), raft)
  pack(raft, directory)
  pack(ROOT, directory)
  writeFileSync(
    join(directory, 'RELEASE.md'),
    `# Skein ${version}\n\nCommit ${commit}.

${changesOf(version)?.trim()}

## Check what you downloaded
\`${SIGNERS}\` is to be the file that you know from an earlier release or from its makers.

\`\`\`sh\n${HOW_TO_CHECK}\`\`\`\n`,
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
    // It may ask for a passphrase.
    execFileSync('ssh-keygen', ['-q', '-Y', 'sign', '-f', key, '-n', 'file', path], {
      stdio: 'inherit',
    })
  } catch {
    refuse(`${key} did not sign the checksums: see above`)
  }
}

/** What is to be done by hand, with the commands. */
function publication(directory: string, { version, commit }: Release): string {
  const folder = `./${relative(ROOT, directory)}`
  const origin = git('remote').includes('origin') ? git('remote', 'get-url', 'origin') : 'ORIGIN'
  const registry = execFileSync('npm', ['config', 'get', 'registry'], { encoding: 'utf8' }).trim()
  const undated = CHANGELOGS.filter((path) => changesOf(version, path)?.includes('(unreleased)'))
  const first = `First write the date for "(unreleased)" in ${undated.join(' and ')}, commit, and make it again.\n`
  return `Nothing is published. What would go where:
${undated.length === 0 ? '' : first}
to ${origin}
  git tag v${version} ${commit}
  git push ${origin} v${version}
to the page of that release
  all files of ${folder}
to ${registry}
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
  const found = obstacles(version, key)
  if (found.length > 0) refuse(`Skein ${version} cannot be released yet:\n- ${found.join('\n- ')}`)

  const release = { version, commit: git('rev-parse', 'HEAD'), key }
  const directory = join(ROOT, `build/release-${version}`)
  const unfinished = `${directory}.unfinished`
  rmSync(unfinished, { recursive: true, force: true })
  mkdirSync(unfinished, { recursive: true })
  await makeFiles(unfinished, release)
  sign(unfinished, key)
  rmSync(directory, { recursive: true, force: true })
  renameSync(unfinished, directory)
  process.stdout.write(`\n${directory}\n${readdirSync(directory).join('\n')}\n\n`)
  process.stdout.write(publication(directory, release))
}

await main()
