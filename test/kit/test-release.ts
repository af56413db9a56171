/**
 * Debian packages of this checkout, some of them changed, and a signed repository that serves them to test machines.
 * Node.js is nine tenths of a package, so they only link to the machines' /opt/node.
 */
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { ROOT } from './cluster.ts'
import { buildNextRelease, NEXT_VERSION } from './next-release.ts'

const ARCHITECTURE = process.arch === 'x64' ? 'amd64' : process.arch

/** Writes a package with another version to `target`. The script changes its files, and runs in /usr/lib/essaim. */
export function changePackage(
  source: string,
  target: string,
  { version, script, compression }: Readonly<Record<'version' | 'script' | 'compression', string>>,
): void {
  const steps = `dpkg-deb --raw-extract ${source} tree
    sed -i 's/^Version: .*/Version: ${version}/' tree/DEBIAN/control
    (cd tree/usr/lib/essaim; sed -i 's/"version": "[^"]*"/"version": "${version}"/' package.json; ${script})
    dpkg-deb -Z${compression} --build tree ${target}; rm -r tree`
  execFileSync('sh', ['-ec', steps], { cwd: dirname(target) })
}

export class TestRelease {
  readonly directory: string
  /** The package of the checkout. */
  readonly current: string

  /** @param product a built checkout, which becomes `current` */
  constructor(directory: string, product = ROOT) {
    this.directory = directory
    this.current = join(
      directory,
      this.#run(
        `${product}/node_modules/node/bin/node ${product}/deploy/package/main.ts --compression none --out . >&2; echo essaim_*.deb`,
      ),
    )
    const { version } = JSON.parse(readFileSync(join(product, 'package.json'), 'utf8')) as { readonly version: string }
    // The test machines share this checkout's Node.js. Another version keeps its own.
    if (product === ROOT) this.change(version, 'ln -sf /opt/node/bin/node node_modules/node/bin/node')
  }

  /** Returns a package with this version, whose files a script has changed. */
  change(version: string, script: string): string {
    const file = join(this.directory, `essaim_${version}_${ARCHITECTURE}.deb`)
    changePackage(this.current, file, { version, script, compression: 'none' })
    return file
  }

  /** Returns the package of the next release, whose feature level is one higher. */
  buildNext(): string {
    const next = join(this.directory, 'next')
    buildNextRelease(next)
    return this.change(NEXT_VERSION, `rm -r dist ${next}/dist/compile-cache ${next}/dist/*.map; mv ${next}/dist .`)
  }

  /** Adds a package to the directory `repository`, whose key is its `essaim.asc`. */
  publish(file: string): void {
    const lists = `dists/stable/main/binary-${ARCHITECTURE}`
    this.#run(`export GNUPGHOME=$PWD/keys; trap 'gpgconf --kill all' EXIT
      [ -e keys ] || { mkdir -m 700 keys; gpg --batch --quiet --passphrase '' --quick-generate-key Test ed25519 sign; }
      mkdir -p repository/pool repository/${lists}; cd repository; ln ${file} pool/; gpg --armor --export >essaim.asc
      apt-ftparchive --no-md5 --no-sha1 --no-sha512 packages pool >${lists}/Packages
      rm -f dists/stable/InRelease
      apt-ftparchive -o APT::FTPArchive::Release::Suite=stable release dists/stable >../Release
      gpg --batch --clearsign --output dists/stable/InRelease ../Release`)
  }

  #run(script: string): string {
    return execFileSync('sh', ['-ec', script], { cwd: this.directory, encoding: 'utf8' }).trim()
  }
}
