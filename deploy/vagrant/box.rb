# Chooses the machines' box. By default it is built from Debian's archive, so that no registry of boxes is needed.
require 'digest'
require 'etc'
require 'fileutils'
require_relative 'swarm'

class EssaimBox
  DEPLOY = File.expand_path('..', __dir__)
  DIRECTORY = File.expand_path('../out/vagrant', DEPLOY)
  PREFIX = 'essaim-debian12'.freeze
  PROVIDERS = %i[libvirt virtualbox].freeze
  ARCHITECTURES = { 'x86_64' => 'amd64', 'aarch64' => 'arm64' }.freeze

  # `setting` is the value of ESSAIM_BOX: a box's name, file or URL, or nil for our own box.
  def self.configure(config, setting)
    if setting.nil?
      new.configure(config)
    elsif setting.include?('://')
      import(config, setting)
    elsif setting.end_with?('.box') || File.file?(File.expand_path(setting, DEPLOY))
      import(config, File.expand_path(setting, DEPLOY))
    else
      config.vm.box = setting
    end
  end

  # Vagrant imports the box once, and finds it by its name afterwards.
  def self.import(config, location)
    config.vm.box = "essaim-#{Digest::SHA256.hexdigest(location)[0, 12]}"
    config.vm.box_url = location
  end

  def configure(config)
    config.vm.box = name
    PROVIDERS.each { |provider| config.vm.provider(provider) { |_, override| override.vm.box_url = file(provider) } }
    config.trigger.before :up do |trigger|
      trigger.name = 'build the box'
      # An existing machine has its own disk.
      trigger.ruby { |_, machine| provide(machine) unless machine.box || machine.id }
    end
  end

  private

  # The name changes with the files that the box is built from, so that a new machine never gets an outdated box.
  def name
    @name ||= begin
      files = [*Dir.glob('vagrant/box/*', base: DEPLOY).sort, 'package/debian/essaim/control']
      "#{PREFIX}-#{Digest::SHA256.hexdigest(files.map { |file| File.binread(File.join(DEPLOY, file)) }.join)[0, 12]}"
    end
  end

  # macOS already uses Debian's name for arm64.
  def architecture
    ARCHITECTURES.fetch(Etc.uname[:machine], Etc.uname[:machine])
  end

  def file(provider)
    File.join(DIRECTORY, "#{name}-#{provider}-#{architecture}.box")
  end

  def provide(machine)
    provider = machine.provider_name
    unless PROVIDERS.include?(provider)
      raise EssaimSwarm::Failure, "there is no box for the provider #{provider}: use #{PROVIDERS.join(' or ')}, or set ESSAIM_BOX"
    end

    FileUtils.mkdir_p(DIRECTORY)
    # Vagrant starts machines in parallel threads. After a failure or Ctrl-C, the other threads must not start again.
    File.open(File.join(DIRECTORY, 'box.lock'), 'w') do |lock|
      lock.flock(File::LOCK_EX)
      @has_failed ||= !File.exist?(file(provider)) && !build(provider, machine.ui)
    end
    raise EssaimSwarm::Failure, 'cannot build the box: see the messages above' if @has_failed
  end

  # Returns whether it succeeded. The file replaces those of earlier builds, and appears only when it is complete.
  def build(provider, ui)
    ui.info("Building the box from Debian's archive. This takes a few minutes, and is done only once.")
    FileUtils.rm(Dir.glob("#{PREFIX}-*-#{provider}-*", base: DIRECTORY).map { |old| File.join(DIRECTORY, old) })
    key = Vagrant.source_root.join('keys/vagrant.pub').to_s
    File.open("#{file(provider)}.partial", 'w') do |partial|
      return false unless system(File.join(__dir__, 'box/build.sh'), provider.to_s, architecture, key, out: partial)

      partial.fsync
      File.rename(partial.path, file(provider))
    end
    true
  end
end
