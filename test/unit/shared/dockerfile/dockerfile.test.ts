/** Parsing of Dockerfiles, and its errors. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import {
  BuildPlan,
  expandWord,
  listBuildInputs,
  parseDockerfile,
  parseMode,
  readMount,
} from '../../../../src/shared/dockerfile/index.ts'

const LINUX = { os: 'linux', architecture: 'amd64' }
const PLAN = { target: '', contexts: [], given: {}, buildPlatform: LINUX, targetPlatform: LINUX }
const INPUTS = { target: '', args: {}, platform: 'linux/amd64' }

const shownOf = (text: string): readonly string[] =>
  parseDockerfile(text).stages.flatMap(({ from, instructions }) => [
    from.shown,
    ...instructions.map(({ shown }) => shown),
  ])

describe('lines', () => {
  for (const [title, text, expected] of [
    ['comments and empty lines are nothing', '# a\n\n  # b\nFROM a\n', ['FROM a']],
    ['a backslash joins lines, over comments', 'FROM a\nRUN x \\\n  # why\n  && y\n', ['FROM a', 'RUN x   && y']],
    ['an escaped one does not', 'FROM a\nRUN x \\\\\nRUN y', ['FROM a', 'RUN x \\\\', 'RUN y']],
    [
      'another escape leaves backslashes alone',
      '# escape=`\nFROM a\nRUN dir C:\\\nRUN x `\n y',
      ['FROM a', 'RUN dir C:\\', 'RUN x  y'],
    ],
    ['names may be in small letters, and files from Windows', 'from a\r\nrun x\r\n', ['FROM a', 'RUN x']],
    ['a here-document may start after a space', 'FROM a\nRUN cat << E\nx\nE', ['FROM a', 'RUN cat << E']],
    ['a shift is no here-document', 'FROM a\nRUN echo $((1 << 2))', ['FROM a', 'RUN echo $((1 << 2))']],
    ['a syntax line is accepted', '# syntax=docker/dockerfile:1\n# escape=\\\nFROM a', ['FROM a']],
  ] as const)
    test(title, () => assert.deepEqual(shownOf(text), expected))

  test('an empty continuation line causes a warning', () =>
    assert.deepEqual(parseDockerfile('FROM a\nRUN x \\\n\n y').gaps, ['RUN x  y']))

  test('here-documents work as scripts, shell input and files', () => {
    const [script, piped, file, tabs] = parseDockerfile(
      'FROM a\nRUN <<EOF\necho 1\nEOF\nRUN cat <<EOF >/x\n$A\nEOF\nCOPY <<"one" <<two /d/\n$A\none\n$B\ntwo\nRUN <<-E\n\tx\n\tE\n',
    ).stages[0]!.instructions
    assert.deepEqual(script?.is === 'RUN' && script.command, { form: 'shell', words: ['echo 1\n'] })
    assert.deepEqual(piped?.is === 'RUN' && piped.command, { form: 'shell', words: ['cat <<EOF >/x\n$A\nEOF'] })
    assert.deepEqual(file?.is === 'COPY' && file.documents, [
      { name: 'one', content: '$A\n', expands: false, isScript: false },
      { name: 'two', content: '$B\n', expands: true, isScript: false },
    ])
    assert.deepEqual(tabs?.is === 'RUN' && tabs.command.words, ['x\n'])
  })
})

describe('errors name the line and what is allowed', () => {
  for (const [text, message] of [
    ['FRMO a', 'dockerfile parse error on line 1: unknown instruction: FRMO (did you mean FROM?)'],
    ['FROM a\n\nXYZZY b', 'dockerfile parse error on line 3: unknown instruction: XYZZY'],
    [
      'RUN x',
      'dockerfile parse error on line 1: no build stage in current context: the first instruction has to be FROM, or ARG',
    ],
    ['FROM a b', 'dockerfile parse error on line 1: FROM requires either one or three arguments'],
    [
      'FROM a AS 1x',
      'dockerfile parse error on line 1: invalid name for build stage: "1x", name can\'t start with a number or contain symbols',
    ],
    [
      'FROM a\nCOPY --fro=x a b',
      'dockerfile parse error on line 2: unknown flag: --fro (COPY takes --chown, --chmod, --link, --exclude, --from, --parents)',
    ],
    [
      'FROM a\nCOPY a',
      'dockerfile parse error on line 2: COPY requires at least two arguments, but only one was provided. Destination could not be determined',
    ],
    ['FROM a\nENV a', 'dockerfile parse error on line 2: ENV must have two arguments'],
    [
      'FROM a\nENV a=b c',
      'dockerfile parse error on line 2: Syntax error - can\'t find = in "c". Must be of the form: name=value',
    ],
    ['FROM a\nARG', 'dockerfile parse error on line 2: ARG requires at least one argument'],
    ['FROM a\nSHELL sh', 'dockerfile parse error on line 2: SHELL requires the arguments to be in JSON form'],
    [
      'FROM a\nRUN --network=bridge x',
      'dockerfile parse error on line 2: invalid network mode: "bridge" (allowed: default, none, host)',
    ],
    ['FROM a\nHEALTHCHECK curl', 'dockerfile parse error on line 2: Unknown type "curl" in HEALTHCHECK (try CMD)'],
    ['FROM a\nONBUILD FROM b', "dockerfile parse error on line 2: FROM isn't allowed as an ONBUILD trigger"],
    [
      'FROM a\nONBUILD COPY b',
      'dockerfile parse error on line 2: COPY requires at least two arguments, but only one was provided. Destination could not be determined',
    ],
    ['FROM a\nRUN <<EOF\nx\n', 'dockerfile parse error on line 2: unterminated heredoc: missing the closing line EOF'],
    ['# escape=x\nFROM a', "dockerfile parse error on line 1: invalid escape token 'x' does not match ` or \\"],
  ] as const)
    test(JSON.stringify(text), () => assert.throws(() => parseDockerfile(text), { message }))
})

describe('words are expanded as a shell does it', () => {
  const values = new Map([
    ['A', 'one'],
    ['EMPTY', ''],
    ['FILE', 'x.tar.gz'],
  ])
  for (const [word, expected] of [
    ['$A-${A}s', 'one-ones'],
    ['${B:-two}${B-three}', 'twothree'],
    ['${EMPTY:-two}${EMPTY-three}', 'two'],
    ['${A:+yes}${B:+no}${EMPTY+set}', 'yesset'],
    ['${B:-${A}}', 'one'],
    ['\\$A \'$A\' "$A"', '$A $A one'],
    ['"a\\"b\\c"', 'a"b\\c'],
    ['${FILE%.*} ${FILE%%.*} ${FILE#*.} ${FILE##*.}', 'x.tar x tar.gz gz'],
    ['${FILE/tar/zip} ${FILE//./_}', 'x.zip.gz x_tar_gz'],
    ['cost: 5$', 'cost: 5$'],
  ] as const)
    test(word, () =>
      assert.equal(
        expandWord(word, '\\', (name) => values.get(name)),
        expected,
      ),
    )
  for (const [word, message] of [
    ['${A', "syntax error: missing '}'"],
    ['${A^x}', 'unsupported modifier (^x) in substitution: ${A^x}'],
    ['${B:?give it}', 'B: give it'],
    ["'a", 'unexpected end of statement while looking for matching single-quote'],
  ] as const) {
    test(`${word} is refused`, () =>
      assert.throws(() => expandWord(word, '\\', (name) => values.get(name)), { message }))
  }
})

describe('stages', () => {
  const dockerfile = parseDockerfile(`ARG BASE=tools
FROM x AS tools
FROM \${BASE} AS build
FROM x AS unused
FROM x AS assets
FROM x
COPY --from=build /a /a
RUN --mount=type=bind,from=assets,target=/m true
COPY --from=other:1 /a /a
FROM x AS last
COPY --from=4 /a /a`)
  const needed = (target: string): readonly number[] => new BuildPlan(dockerfile, { ...PLAN, target }).needed
  for (const [target, expected] of [
    ['', [0, 1, 3, 4, 5]],
    ['build', [0, 1]],
    ['UNUSED', [2]],
    ['4', [0, 1, 3, 4]],
  ] as const) {
    test(`${target === '' ? 'the last one' : target} needs ${expected.join(', ')}`, () =>
      assert.deepEqual(needed(target), expected))
  }
  test('the error for an unknown target lists the stages', () => {
    assert.throws(() => needed('nosuch'), {
      message: 'target stage "nosuch" could not be found (there are: tools, build, unused, assets, last)',
    })
  })
})

test('an ARG takes the given value, its default or the global value, and other given arguments are reported', () => {
  const given = { A: '1', NEVER: '1', http_proxy: 'p', NONE: null, BUILDKIT_INLINE_CACHE: '1' }
  const known = new BuildPlan(parseDockerfile('ARG V=7\nFROM x AS last'), { ...PLAN, given }).arguments
  const declare = (name: string, value?: string) => known.declare({ name, value }, (word) => word)
  assert.deepEqual(
    [declare('A', 'own'), declare('V', 'own'), declare('V'), declare('TARGETSTAGE'), declare('NONE')],
    ['1', 'own', '7', 'last', undefined],
  )
  assert.deepEqual(known.unused(), ['NEVER'])
})

test('a named context replaces the stage or image of its name, with all that only they need', () => {
  const text = `FROM unused AS assets
    COPY secret /
    FROM docker.io/library/base:latest AS parent
    ONBUILD COPY --from=tools /a /
    FROM parent
    COPY --from=assets css /`
  const inputs = listBuildInputs(text, { ...INPUTS, contexts: ['base', 'assets', 'spare'] })
  assert.deepEqual([inputs.images, inputs.contexts, inputs.paths], [['tools'], ['base', 'assets'], []])
  assert.deepEqual([inputs.pathsIn('assets'), inputs.pathsIn('base')], [['css'], undefined])
})

describe('--chmod', () => {
  for (const [text, before, after] of [
    ['0640', 0o104755, 0o640],
    ['+x', 0o100644, 0o755],
    ['u=rwX,go=rX', 0o100600, 0o644],
    ['u=rwX,go=rX', 0o100700, 0o755],
    ['u=rwX,go=rX', 0o040600, 0o755],
    ['g=u,o=', 0o100604, 0o660],
    ['ug+s-w,+t', 0o100777, 0o7557],
  ] as const)
    test(`${text} turns ${before.toString(8)} into ${after.toString(8)}`, () =>
      assert.equal(parseMode(text)?.(before), after))
  for (const text of ['888', '17777', 'x', 'u+q', 'u+x,'])
    test(`${text} is refused`, () => assert.throws(() => parseMode(text), { code: 'bad-mode' }))
})

describe('mounts of RUN', () => {
  test('a cache has a name, a bind is read-only', () => {
    const cache = readMount('type=cache,target=/c,sharing=locked,uid=5')
    assert.deepEqual(
      [cache.id, cache.sharing, cache.readOnly, cache.mode, cache.uid],
      ['/c', 'locked', false, 0o755, 5],
    )
    assert.deepEqual([readMount('target=/b,source=a').readOnly, readMount('dst=/b,rw').readOnly], [true, false])
  })
  test('the id and the target of a secret default to each other', () => {
    const named = readMount('type=secret,id=a')
    const placed = readMount('type=secret,target=/x/b,required=true,mode=0440')
    assert.deepEqual([named.id, named.target, named.required, named.mode], ['a', '/run/secrets/a', false, 0o400])
    assert.deepEqual([placed.id, placed.target, placed.required, placed.mode], ['b', '/x/b', true, 0o440])
  })
  for (const [text, message] of [
    ['type=secret', '--mount=type=secret needs an id'],
    ['type=cache,target=/c,source=a', /has a source, and so needs from$/],
    [
      'type=tmpfs,target=/a,from=b',
      "unexpected key 'from' in 'type=tmpfs,target=/a,from=b' (a tmpfs mount takes target, size)",
    ],
    ['type=odd,target=/a', 'invalid mount type "odd" (allowed: bind, cache, tmpfs, secret, ssh)'],
  ] as const)
    test(`${text} is refused`, () => assert.throws(() => readMount(text), { message }))
})

describe('paths used from the context', () => {
  for (const [text, paths] of [
    ['RUN true\nCOPY --from=x a b\nADD https://x.example/y /', []],
    ['COPY ./a /b/c/ b*.txt /\nADD a /', ['a', 'b/c', 'b*.txt']],
    ['RUN --mount=type=bind,source=x/y,target=/t --mount=type=cache,target=/c --mount=from=z,target=/z true', ['x/y']],
    ['COPY . /', undefined],
    ['COPY a/../.. /', undefined],
    ['COPY a $B /', undefined],
    ['ARG V=1\nENV V=2 W=$V\nCOPY "v${V}" w$W /', ['v2', 'w1']],
    ['ENV V=1\nARG V=${OF_BASE:-2}\nCOPY v$V /', undefined],
    ['ARG URL=https://x.example/y\nADD $URL /', []],
    ['COPY ["a b", "/"]', ['a b']],
    ['RUN --mount=target=/src true', undefined],
  ] as const)
    test(JSON.stringify(text), () => assert.deepEqual(listBuildInputs(`FROM x\n${text}`, INPUTS).paths, paths))
})
