# Sidekiq, with its scheduler and its set of dead jobs. See journal.py.
require "sidekiq"
require "sidekiq/api"
require "timeout"

Sidekiq.options[:poll_interval_average] = 1

class Job
  include Sidekiq::Worker
  sidekiq_options retry: 1
  sidekiq_retry_in { 1 }

  def perform(name)
    sleep rand * ENV["JOB_SECONDS_MAX"].to_f
    File.write("runs", "#{name}\n", mode: "a")
    raise name if name == "failing" || (name == "retried" && File.read("runs").split.count(name) == 1)
  end
end

if ENV["SENTINELS"]
  sentinels = ENV["SENTINELS"].split(",").map { |address| %i[host port].zip(address.split(":")).to_h }
  settings = { url: "redis://mymaster", sentinels: sentinels, password: ENV["PASSWORD"] }
  if ENV["TLS"]
    require "openssl"
    tls = { ca_file: "ca.crt", cert: OpenSSL::X509::Certificate.new(File.read("app.crt")),
            key: OpenSSL::PKey.read(File.read("app.key")) }
    [settings, *sentinels].each { |target| target.update(ssl: true, ssl_params: tls, password: ENV["PASSWORD"]) }
  end
  Sidekiq.configure_server { |config| config.redis = settings }
  Sidekiq.configure_client { |config| config.redis = settings }
end

return if Sidekiq.server?

ENV["REDIS_URL"] = "redis://#{ARGV[1]}"
exec "sidekiq", "--require", __FILE__, "--concurrency", ENV.fetch("CONCURRENCY", "2") if ARGV[0] == "work"

if ARGV[0] == "produce"
  $stdout.sync = true
  $stdin.each_line(chomp: true) do |name|
    Job.perform_async(name)
    puts name
  rescue Redis::BaseError => error
    warn error
    sleep 0.1
  end
  exit
end

if ARGV[0] == "large"
  Sidekiq::Client.push_bulk("class" => Job, "queue" => "bulk", "args" => Array.new(1_000) { ["x" * 2_500] })
  raise "jobs are missing" unless Sidekiq::Queue.new("bulk").size == 1_000
  exit
end

Job.perform_in(2, "delayed")
%w[retried failing].each { |name| Job.perform_async(name) }
Job.perform_bulk(Array.new(20) { |number| ["plain-#{number}"] })
expected = { processed: 25, failed: 3, enqueued: 0, scheduled_size: 0, retry_size: 0, processes_size: 2 }
Timeout.timeout(120) do
  sleep 0.2 until expected.all? { |name, count| Sidekiq::Stats.new.public_send(name) == count }
end
raise "other jobs are dead" unless Sidekiq::DeadSet.new.map(&:args) == [["failing"]]
