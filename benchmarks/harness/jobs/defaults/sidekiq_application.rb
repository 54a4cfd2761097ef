# A Sidekiq application with default settings. Sidekiq retries a failed job after 15 to 25 s. This
# file has the commands of application.py, and is also the file that workers require.

ENV["REDIS_URL"] = "redis://#{ENV.fetch("JOBS_SERVERS")}/#{ENV.fetch("JOBS_DATABASE", 0)}"

require "fileutils"
require "sidekiq"
require "sidekiq/api"
require_relative "../ledger"

SENDERS = 4
GATE_POLL_S = 0.1
DIRECTORY = File.dirname(ENV.fetch("JOBS_LEDGER"))

Redis.silence_deprecations = true if defined?(Redis)
$stdout.sync = true

class PlannedError < StandardError
  attr_accessor :retry_s
end

class Run
  include Sidekiq::Worker
  sidekiq_retry_in { |_, error| error.retry_s if error.is_a?(PlannedError) } # nil: the default

  def perform(job)
    number = job["number"]
    record("started", number, ENV.fetch("JOBS_WORKER"))
    sleep job["work_s"]
    sleep GATE_POLL_S while job["gate"] && !File.exist?(File.join(DIRECTORY, job["gate"]))
    marker = File.join(DIRECTORY, "failed", number.to_s)
    if job["fails_once"] && !File.exist?(marker)
      FileUtils.touch(marker)
      record("failed", number)
      raise(PlannedError.new.tap { |error| error.retry_s = job["retry_s"] })
    end
    record("ran", number)
  end
end

def send_job(job)
  Thread.current[:pushes] = 0
  record("called", job["number"])
  job["delay_s"].zero? ? Run.perform_async(job) : Run.perform_in(job["delay_s"], job)
  record("accepted", job["number"], Thread.current[:pushes])
rescue StandardError => error
  puts "#{Time.now.strftime("%T")} job #{job["number"]}: #{error.inspect}"
  record("rejected", job["number"], Thread.current[:pushes])
end

def produce
  count_pushes
  jobs = Queue.new
  senders = Array.new(SENDERS) do
    Thread.new do
      while (job = jobs.pop)
        send_job(job)
      end
    end
  end
  $stdin.each_line { |line| jobs << JSON.parse(line) }
  jobs.close
  senders.each(&:join)
end

def record_held_jobs
  places = {
    queued: Sidekiq::Queue,
    scheduled: Sidekiq::ScheduledSet,
    retried: Sidekiq::RetrySet,
    failed: Sidekiq::DeadSet
  }
  places.each do |place, jobs|
    jobs.new.each { |job| record("held", job.args.first["number"], place) }
  end
end

return if Sidekiq.server?

case ARGV
in ["produce"] then produce
in ["inspect"] then record_held_jobs
end
