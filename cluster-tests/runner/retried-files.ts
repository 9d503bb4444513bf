/**
 * The test files that are retried once after a failure, by path from the project root. Each has the
 * reason why a correct program can fail it. Any other file must pass the first time, because a race
 * in Skein looks just like a slow machine.
 */
export const RETRIED_FILES: Readonly<Record<string, string>> = {
  'src/mesh/links/liveness.integration.test.ts':
    'It stalls its own process for up to 2.5 s, which a busy machine can stretch into a timeout.',
}
