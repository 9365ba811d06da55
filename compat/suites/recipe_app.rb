# The job that Sidekiq's worker loads, or a producer that enqueues each line of its input. See recipe_queue.py.

require "sidekiq"

class Job
  include Sidekiq::Worker
  sidekiq_options queue: ENV.fetch("RECIPE_TAG")
  sidekiq_retry_in { 3600 }

  def perform(number)
    raise "on purpose" if number.nil?

    until File.exist?("gate")
      File.write("waiting", "")
      sleep 0.05
    end
    File.write(number, "")
  end
end

# Puts a job into each of the sets of scheduled, retried and dead jobs.
def fill_sets
  Job.perform_in(3600, nil)
  [0, 1].each { |retries| Job.set(retry: retries).perform_async(nil) }
end

if $PROGRAM_NAME == __FILE__
  $stdout.sync = true
  $stdin.each_line(chomp: true) do |number|
    fill_sets if number == "0"
    Job.perform_async(number)
    puts "+"
  rescue => error
    puts error.message.inspect
  end
end
