import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { gzipSync, zstdCompressSync } from 'node:zlib'
import test from 'ava'
import { SwarmError } from '../../base/errors.ts'
import { formatPlatform, parsePlatform } from '../../image/oci/platform.ts'
import { buildTar, stream, temporaryDirectory } from '../../image/testing/image-fixtures.ts'
import type { Member } from '../../image/testing/image-fixtures.ts'
import { readHostLimits } from '../../runtime/oci/host-limits.ts'
import { findFile, hashFiles, unpackContext } from './build-context.ts'
import { BuildLog } from './build-log.ts'
import { ulimitArguments } from './buildah/build-arguments.ts'
import { withoutCacheKeys } from './dockerfile/cache-keys.ts'
import { assertSupported } from './dockerfile/features.ts'
import { parseDockerfile } from './dockerfile/instructions.ts'
import { rewriteDockerfile } from './dockerfile/rewrite.ts'
import { planBuild, sourcesOf, type BuildPlan } from './dockerfile/stages.ts'
import { expandWord } from './dockerfile/variables.ts'

function plan(text: string, args: Record<string, string> = {}, target?: string): BuildPlan {
  const platforms = { host: parsePlatform('linux/amd64'), platform: parsePlatform('linux/arm/v7') }
  return planBuild(parseDockerfile(text), {
    ...platforms,
    target,
    buildArgs: new Map(Object.entries(args)),
  })
}

function imagesOf({ stages }: BuildPlan): string[] {
  return stages
    .flatMap(sourcesOf)
    .flatMap(({ source }) =>
      source.type === 'image' ? [`${source.reference} ${formatPlatform(source.platform)}`] : [],
    )
}

let buildCount = 0

/** Rewrites a Dockerfile with upper-case names in place of image IDs. */
function rewrite(text: string, args: Record<string, string> = {}, fileHash = ''): Promise<string> {
  const planned = plan(text, args)
  const sources = planned.stages.flatMap(sourcesOf).map(({ source }) => source)
  return rewriteDockerfile(planned, {
    imageIds: new Map(
      sources.map((source) => [
        source,
        source.type === 'image' ? source.reference.toUpperCase() : '',
      ]),
    ),
    buildId: String(++buildCount),
    findInContext: (path) => Promise.resolve(path === 'absent' ? undefined : path),
    hashContext: () => Promise.resolve(fileHash),
  })
}

test('variables and quotes are expanded as in Docker', (t) => {
  const variables = new Map(Object.entries({ A: 'a', EMPTY: '' }))
  const cases = {
    '$A/${A}b$UNSET': 'a/ab',
    '${EMPTY:-x}${EMPTY-y}${UNSET-z}${A:-w}': 'xza',
    '${EMPTY:+x}${EMPTY+y}${UNSET+z}${A:+w}': 'yw',
    '${UNSET:-${A}:1}': 'a:1',
    "\"$A'\"'$A'\\$A$": "a'$A$A$",
  }
  for (const [word, expected] of Object.entries(cases)) {
    t.is(expandWord(word, { variables, escape: '\\', line: 1 }), expected, word)
  }
})

test('a plan names the images of the needed stages, each for its platform', (t) => {
  const text = `
    ARG VERSION=1 TOOLS
    ARG IMAGE=go:\${VERSION}
    from --platform=$BUILDPLATFORM $IMAGE as Compile
    ARG TOOLS
    ENV KIT=$TOOLS-kit
    RUN --mount=type=cache,target=/c \\
      # A comment does not end the instruction.
      --mount=from=$KIT,target=/kit make --from=not-a-flag
    FROM unused
    FROM compile AS test
    COPY --from=$KIT:2 / /
    FROM base:$TARGETARCH$TARGETVARIANT
    COPY --from=0 /app /app`
  t.deepEqual(imagesOf(plan(text, { VERSION: '2', TOOLS: 'x' })), [
    'go:2 linux/amd64',
    'x-kit linux/amd64',
    'base:armv7 linux/arm/v7',
  ])
  t.deepEqual(imagesOf(plan(text, { TOOLS: 'y' }, 'TEST')), [
    'go:1 linux/amd64',
    'y-kit linux/amd64',
    'y-kit:2 linux/amd64',
  ])
})

test('the rewritten Dockerfile refers to images by ID and to stages by name', async (t) => {
  const text = [
    '# escape=`',
    'FROM unused',
    'FROM a',
    'RUN echo \\',
    'RUN cat <<-"END" `',
    '  > /file',
    'FROM not-an-instruction',
    '\tEND',
    'FROM --platform=linux/arm64 scratch',
    'COPY --from=1 --chmod=755 / /',
    'RUN --mount=from=b,target=/b,ro echo "<<NOT" $((1 << 2))',
  ]
  t.deepEqual(withoutCacheKeys(await rewrite(text.join('\r\n'))).split('\n'), [
    '# escape=`',
    'FROM A AS stage-1',
    'RUN echo \\',
    'RUN cat <<-"END"   > /file',
    'FROM not-an-instruction',
    '\tEND',
    'FROM scratch AS stage-2',
    'COPY --from=stage-1 --chmod=755 / /',
    'RUN --mount=type=bind,from=B,target=/b,ro echo "<<NOT" $((1 << 2))',
    '',
  ])
})

test("a step's text changes only with the arguments and mounted files that it depends on", async (t) => {
  const steps = [
    'ENV A=$V',
    'ENV B=1',
    'CMD echo $V',
    'RUN --mount=target=/m true',
    'RUN --mount=type=cache,target=/c true',
  ]
  const text = ['FROM a', 'ARG V', ...steps].join('\n')
  const changed = async (args: Record<string, string>, fileHash: string): Promise<string[]> => {
    const before = (await rewrite(text)).split('\n')
    const after = (await rewrite(text, args, fileHash)).split('\n')
    return after.filter((line) => !before.includes(line)).map(withoutCacheKeys)
  }
  t.deepEqual(await changed({ V: '1' }, ''), ['ENV A=$V'])
  t.deepEqual(await changed({ OTHER: '1' }, 'edited'), [
    'RUN --mount=type=bind,source=.,target=/m true',
  ])
  t.regex(
    await rewrite('FROM a\nVOLUME ["/$V"]\nENV A=$V$'),
    /"\/\$V\$\{\w+\}"\]\nENV A=\$V\$\{\w+\}\$\n/,
  )
})

test('stages that share a name stay distinct', async (t) => {
  const text = 'FROM a AS b\nFROM b AS b\nFROM a AS stage-0\nCOPY --from=0 / /\nCOPY --from=B / /'
  t.deepEqual(
    withoutCacheKeys(await rewrite(text))
      .split('\n')
      .slice(1, -1),
    [
      'FROM A AS stage-0',
      'FROM stage-0 AS stage-1',
      'FROM A AS stage-2',
      'COPY --from=stage-0 / /',
      'COPY --from=stage-1 / /',
    ],
  )
})

test('a long instruction is wrapped, because Buildah ignores the rest of the file after a long line', async (t) => {
  const command = 'echo \\\\ # \u{1F600} x'.repeat(10_000)
  const rewritten = await rewrite(`FROM a\nRUN ${command}`)
  t.true(rewritten.split('\n').every((line) => line.length < 10_000))
  t.true(parseDockerfile(rewritten).instructions[1]?.rest === command)
  await t.throwsAsync(rewrite(`FROM a\nRUN a ${'#'.repeat(70_000)}`), {
    message: /line 2: .* 64 KiB/,
  })
})

test("a mount's target uses the working directory and the environment of the base image", (t) => {
  const text =
    'FROM a AS b\nWORKDIR src\nFROM b\nRUN --mount=dst=go.sum --mount=target=$GOPATH/pkg true'
  const platform = parsePlatform('linux/amd64')
  const { stages } = planBuild(parseDockerfile(text), {
    platform,
    host: platform,
    target: undefined,
    buildArgs: new Map(),
    settingsOf: () => ({ env: new Map([['GOPATH', '/go']]), workingDirectory: '/app' }),
  })
  const targets = stages[1]?.steps[0]?.inputs.map(({ mount }) => mount?.get('target'))
  t.deepEqual(targets, ['/app/src/go.sum', '/go/pkg'])
})

test('the options of a mount stay text, and its source must exist', async (t) => {
  const mount = async (options: string, V = ''): Promise<string> =>
    withoutCacheKeys(await rewrite(`FROM a\nARG V\nRUN --mount=${options} true`, { V }))
  t.regex(await mount('src="a b",target=/$V', 'c d'), /="type=bind,source=a b,target=\/c d" true/)
  t.regex(
    await mount('id=../..,target=/c,type=cache,sharing=private'),
    /=type=cache,id=\w{32},target=\/c true/,
  )
  await t.throwsAsync(mount('target=/$V', 'a\nFROM b'), { message: /line 3: .* cannot contain/ })
  await t.throwsAsync(mount('source=absent,target=/m'), {
    message: /line 3: cannot mount "absent"/,
  })
})

test('a step that mounts a stage is never cached if the stage may download a file', async (t) => {
  const text = (source: string): string =>
    `FROM a\nADD ${source} /\nFROM a\nRUN --mount=from=0,target=/m true`
  t.is(await rewrite(text('file')), await rewrite(text('file')))
  t.not(await rewrite(text('http://a.test/')), await rewrite(text('http://a.test/')))
})

test("Buildah's errors name the step that failed, whatever a RUN step prints", (t) => {
  const explain = (lines: readonly string[], message: string): string => {
    const planned = plan('FROM a\nRUN make\nENV A="x')
    const log = new BuildLog({ plan: planned, bases: new Map(), onOutput() {}, onCacheHit() {} })
    for (const line of ['STEP 1/3: FROM a', 'STEP 2/3: RUN make', ...lines]) log.write(`${line}\n`)
    return log.explain(new SwarmError('RUNTIME_FAILED', message)).message
  }
  t.is(
    explain(['STEP 1: FROM x', 'STEP 3: Install'], 'while running runtime: exit status 2'),
    'Dockerfile line 2: RUN make: exit code 2',
  )
  t.is(
    explain(
      [],
      'resolving step {Value:env Original:ENV A="x Flags:[] StartLine:4 EndLine:4}: no quote',
    ),
    'Dockerfile line 3: ENV A="x: no quote',
  )
})

test('a failed here-document is reported with its line', (t) => {
  const planned = plan('FROM a\n\nRUN <<END\nmake\nexit 3\nEND')
  const log = new BuildLog({ plan: planned, bases: new Map(), onOutput() {}, onCacheHit() {} })
  for (const line of ['STEP 1/2: FROM a', 'STEP 2/2: RUN <<END (make...)']) log.write(`${line}\n`)
  const failure = 'building at STEP "RUN <<END": while running runtime: exit status 3'
  t.is(
    log.explain(new SwarmError('RUNTIME_FAILED', failure)).message,
    'Dockerfile line 3: RUN <<END: exit code 3',
  )
})

test('RUN steps get no higher resource limits than the daemon may grant', (t) => {
  const hard = new Map(Object.entries({ RLIMIT_NOFILE: 8192, RLIMIT_NPROC: 500, RLIMIT_CORE: 0 }))
  const host = { ...readHostLimits(), hard, capabilities: new Set<string>() }
  const core = [{ Name: 'core', Soft: -1, Hard: -1 }]
  t.deepEqual(ulimitArguments(core, host), [
    '--ulimit=nofile=8192:8192',
    '--ulimit=nproc=500:500',
    '--ulimit=core=0:0',
  ])
  t.deepEqual(ulimitArguments(core, { ...host, capabilities: new Set(['CAP_SYS_RESOURCE']) }), [
    '--ulimit=nofile=1048576:1048576',
    '--ulimit=nproc=500:500',
    '--ulimit=core=-1:-1',
  ])
})

test('a mistake or a feature that Buildah lacks is reported with its line', (t) => {
  const cases = {
    '# nothing': /there is no FROM instruction/,
    'RUN true': /line 1: RUN must come after FROM/,
    'FROM a b': /line 1: expected FROM/,
    '\nFROM $UNSET': /line 2: the base image \$UNSET is empty/,
    'FROM ${A:?missing}': /line 1: A: missing/,
    'FROM ${A': /line 1: unsupported substitution/,
    'FROM a AS b\nCOPY --from=b / /': /line 2: stage "b" must be defined before/,
    'FROM a\nRUN <<END\ntrue': /line 2: the here-document END is not terminated/,
    'FROM a\nRUN <<END\ntrue\nEND':
      /line 2: Buildah 1.28.2 does not support here-documents; .* 1.35 or later/,
    'FROM a\nRUN cat << END\ntrue\nEND': /line 2: .* does not support here-documents/,
    'FROM a\nADD https://a.test/b.git#main /b': /line 2: .* does not support ADD from Git/,
    'FROM a AS $B': /line 1: the stage name "\$B" must start with a letter/,
    'FROM a\nENV A': /line 2: expected ENV NAME=VALUE/,
    'FROM a\nRUN --mount=type=cache true': /line 2: --mount needs a target/,
    [`ARG A=ab${'\nARG A=$A$A'.repeat(40)}`]: /line 18: a value is longer than the limit/,
    'FROM a\nRUN \\\n true\nCOPY --link a b':
      /line 4: .* does not support COPY --link; remove the flag/,
    'FROM a\nRUN --network=none true': /line 2: .* does not support RUN --network/,
    'FROM a\nRUN --mount=type=secret,id=a,required true':
      /line 2: .* cannot provide mounts of type secret/,
  }
  for (const [text, message] of Object.entries(cases)) {
    t.throws(
      () => assertSupported(plan(text), '1.28.2'),
      { code: 'INVALID_ARGUMENT', message },
      text,
    )
  }
  t.notThrows(() => assertSupported(plan('FROM a\nRUN --network=none <<END\ntrue\nEND'), '1.39.3'))
  t.notThrows(() => assertSupported(plan('FROM a\nCOPY --link a b\nFROM b'), '1.28.2'))
})

const OPTIONS = { dockerfile: undefined, bytesMax: 1024 ** 2, signal: new AbortController().signal }
const DOCKERFILE: Member = { path: 'Dockerfile', content: 'FROM a' }

test('a context may be compressed, and loses only the ignored Dockerfile and ignore file', async (t) => {
  await using directory = await temporaryDirectory()
  const tar = buildTar([
    DOCKERFILE,
    { path: '.dockerignore', content: '*' },
    { path: 'sent', content: '' },
  ])
  for (const [index, archive] of [tar, gzipSync(tar), zstdCompressSync(tar)].entries()) {
    const context = await unpackContext(
      stream(archive),
      join(directory.path, String(index)),
      OPTIONS,
    )
    t.is(context.dockerfile, 'FROM a')
    t.deepEqual(await readdir(context.directory), ['sent'])
  }
})

test('a context may end without padding after its last file', async (t) => {
  await using directory = await temporaryDirectory()
  const archive = buildTar([DOCKERFILE]).subarray(0, 512 + 'FROM a'.length)
  t.is((await unpackContext(stream(archive), directory.path, OPTIONS)).dockerfile, 'FROM a')
})

test('a context that is too large, is damaged or has no Dockerfile of its own is refused', async (t) => {
  await using directory = await temporaryDirectory()
  const large = buildTar([DOCKERFILE, { path: 'large', content: Buffer.alloc(OPTIONS.bytesMax) }])
  const cases = [
    [gzipSync(large), /build context: larger than the limit of 1 MiB; .*\.dockerignore/],
    [large.subarray(0, 4000), /build context: larger than the limit/],
    [large.subarray(0, 515), /^build context: tar/],
    [
      buildTar([{ path: 'Dockerfile', type: 'symlink', linkPath: import.meta.filename }]),
      /no file named "Dockerfile"/,
    ],
  ] as const
  for (const [index, [archive, message]] of cases.entries()) {
    await t.throwsAsync(
      unpackContext(stream(archive), join(directory.path, String(index)), OPTIONS),
      { message },
    )
  }
})

test('a link in the context is resolved inside the context', async (t) => {
  await using directory = await temporaryDirectory()
  const tar = buildTar([
    DOCKERFILE,
    { path: 'inside', type: 'symlink', linkPath: '/Dockerfile' },
    { path: 'outside', type: 'symlink', linkPath: import.meta.filename },
  ])
  const context = await unpackContext(stream(tar), directory.path, OPTIONS)
  const found = await Promise.all(
    ['inside', 'outside', '..'].map((path) => findFile(context, path)),
  )
  t.deepEqual(found, ['Dockerfile', undefined, '.'])
})

test('the hash of mounted files depends on their contents, but not on their times or other files', async (t) => {
  await using directory = await temporaryDirectory()
  const hashOf = async (content: string, modifiedSeconds: number): Promise<string> => {
    const name = `${content}${modifiedSeconds}`
    const tar = buildTar([
      DOCKERFILE,
      { path: 'src/a', content, modifiedSeconds },
      { path: name, content },
    ])
    return await hashFiles(
      await unpackContext(stream(tar), join(directory.path, name), OPTIONS),
      'src',
    )
  }
  const original = await hashOf('x', 1)
  t.is(await hashOf('x', 2), original)
  t.not(await hashOf('y', 1), original)
})
