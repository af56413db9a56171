# Builds the package that the machines install. They have the architecture of the host.
require 'fileutils'
require 'tmpdir'
require_relative 'swarm'

module EssaimPackage
  SCRIPT = File.expand_path('../../scripts/package.sh', __dir__)
  # Vagrant starts machines in parallel threads.
  LOCK = Mutex.new

  # Writes the package to `file`, once for each Vagrant command.
  def self.build(file)
    LOCK.synchronize do
      return if @is_built

      Dir.mktmpdir('essaim-package-') do |directory|
        raise EssaimSwarm::Failure, 'cannot build the package: see the messages above' unless system(SCRIPT, '--out', directory)

        FileUtils.mkdir_p(File.dirname(file))
        FileUtils.mv(Dir.glob(File.join(directory, 'essaim_*.deb')).first, file)
      end
      @is_built = true
    end
  end
end
