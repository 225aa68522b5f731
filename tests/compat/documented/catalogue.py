"""The tests of the last release that run its pages and examples, each with the files that it runs."""

RELEASE = "3.0.0"

_TRANSCRIPTS = (
    "docs/concepts/consistency.md", "docs/guides/coordination.md", "docs/guides/embedding.md",
    "docs/guides/file-system.md", "docs/guides/job-queues.md", "docs/guides/objects.md", "docs/guides/python-client.md",
    "docs/guides/redis-programs.md", "docs/guides/scripts.md", "docs/guides/state-machines.md", "docs/guides/tasks.md",
    "docs/guides/testing.md", "docs/guides/transactions.md", "docs/guides/web-service.md",
    "docs/guides/without-a-disk.md", "docs/reference/errors.md", "docs/reference/stored-classes.md",
)  # fmt: skip
"""The pages with a Python session."""

RUNNERS = {
    "continuous/test_guide.py": {"": "docs/guides/without-a-disk.md"},
    "coordination/test_programs.py": {
        "test_discovery_drops_a_killed_instance": "examples/discovery.py",
        "test_a_paused_leader_reuses_no_invoice_number": "examples/leader.py",
    },
    "e2e/test_client_caches.py": {
        "test_the_example_of_the_guide_reads_from_its_cache": "docs/guides/redis-programs.md"
    },
    "e2e/test_command_line_guide.py": {"test_the_examples_of_the_guide_run[guides/data.md]": "docs/guides/data.md"},
    "e2e/test_embedding.py": {
        "test_the_guides_three_programs_survive_a_kill": "docs/guides/embedding.md",
        "test_the_guides_autoscaled_program_leaves_the_cluster_at_sigterm": "docs/guides/without-a-disk.md",
        "test_the_example_counts_on_when_a_server_is_killed": "examples/visits.py",
        "test_the_order_book_trades_on_when_a_process_is_killed": "examples/order_book.py",
    },
    "e2e/test_examples.py": {
        "test_a_session_goes_on_at_any_worker": "examples/flask_app.py",
        "test_a_job_runs_once_in_each_period": "examples/cron.py",
        "test_the_notebook_prints_what_it_says": "examples/notebook.py",
    },
    "e2e/test_first_day.py": {
        "test_a_reader_follows_the_start_page_and_the_readme[short]": "README.md docs/README.md docs/start.md"
    },
    "e2e/test_flag_service.py": {
        "test_the_service_has_flags_events_a_registry_and_a_scheduled_job": "examples/flag_service.py"
    },
    "e2e/test_limits_and_huey.py": {
        "test_the_guides_storage_clears_a_backlog_that_is_too_large_for_huey": "docs/guides/job-queues.md"
    },
    "e2e/test_programs_guide.py": {
        "test_the_examples_of_the_raftkv_commands_run": "docs/reference/raftkv-commands.md",
        "test_the_patterns_run_at_every_node": "examples/redis_patterns.py",
    },
    "e2e/test_transcripts.py": {f"test_a_page_shows_the_real_output[{page}]": page for page in _TRANSCRIPTS},
    "fs/test_commands.py": {"test_the_example_rolls_back_the_bad_release": "examples/model_releases.py"},
    "objects/machine/test_edit_procedures.py": {
        "test_a_rehearsal_migrates_only_the_copy": "docs/guides/state-machines.md",
        "test_a_backup_of_an_earlier_moment_takes_a_migration_back": "docs/guides/state-machines.md",
    },
    "objects/syncobj/test_programs.py": {
        "test_the_example_of_the_guide_runs": "docs/guides/pysyncobj.md",
        "test_a_program_needs_another_import_and_no_more": "examples/votes.py examples/jobs.py",
    },
    "objects/transactions/test_crawler.py": {"": "examples/crawler.py"},
    "testing/test_projects.py": {
        "test_the_guide_on_testing": "docs/guides/testing.md",
        "test_the_guide_keeps_an_import_off_its_directory_wherever_pytest_runs": "docs/guides/testing.md",
        "test_the_guide_on_tasks_and_the_word_count": "docs/guides/tasks.md examples/word_count.py",
        "test_the_guide_on_web_services": "docs/guides/web-service.md",
        "test_the_guide_on_django": "docs/guides/tasks.md docs/guides/testing.md",
        "test_the_django_example": "examples/django_bank",
    },
}
"""For each module below tests/, its tests and the paths that they run. An empty name selects the whole module."""

RUNBOOKS = {
    "docs/operations/deploy.md": ("Deploy",),
    "docs/operations/membership.md": ("Add a node",),
}
"""The sections whose commands test_runbooks.py runs, in this order."""

RUNNER_DATA = ("tests/testing/projects", "tests/e2e/walkthrough.py")
"""The other files that fit only the release's pages."""

PROGRAMS = {
    f"tests/{module}::{test}".removesuffix("::"): tuple(paths.split())
    for module, tests in RUNNERS.items()
    for test, paths in tests.items()
}
"""The same by pytest's node id."""
