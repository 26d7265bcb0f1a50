"""What a chart needs to correct its series: marks, previews and struck readings."""
